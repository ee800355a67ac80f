//! Whether a joining node has room for its share of the values.

use super::{Census, Holding, Seat, Seats};

/// A node that wants to take keys, and what it knows besides the [`Census`].
#[derive(Clone, Debug)]
pub struct Applicant {
    pub name: String,
    pub seat: Seat,
    /// The other joiners that only wait for room.
    pub waiting: Seats,
    /// Whether a member that owned keys is dead.
    pub has_dead_member: bool,
    /// Whether the owners lack values, which this node may have.
    pub are_values_missing: bool,
}

#[derive(Copy, Clone, PartialEq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Admission {
    Fits,
    /// Its share fits once other waiting nodes take keys too, as the first ones of a zone do. They follow it at once.
    FitsWithOthers,
    /// Its share does not fit, but the cluster is worse off without it.
    Needed,
    /// It would hold this.
    NoRoom(Holding),
}

impl Census {
    pub fn judge(&self, applicant: &Applicant) -> Admission {
        let alone = self.holding_of_joiner(&applicant.name, &applicant.seat);
        if !alone.overflows() {
            Admission::Fits
        } else if self.needs(applicant, &alone) {
            Admission::Needed
        } else if self.fits_with_others(applicant) {
            Admission::FitsWithOthers
        } else {
            Admission::NoRoom(alone)
        }
    }

    /// What a member would hold if it took keys now.
    pub fn holding_of_joiner(&self, name: &str, seat: &Seat) -> Holding {
        let mut seats = self.seats.clone();
        seats.insert(name.into(), seat.clone());
        self.forecast(&seats).remove(name).unwrap_or_default()
    }

    fn needs(&self, applicant: &Applicant, holding: &Holding) -> bool {
        let lacks_replicas = self.seats.len() <= usize::from(self.copies);
        let fills = self.forecast(&self.seats).into_values().filter_map(|owner| owner.fill);
        let fullest = fills.fold(0.0, f64::max);
        let replaces_dead_member = applicant.has_dead_member && fullest >= 1.0;
        let is_no_fuller = holding.fill <= Some(fullest);
        lacks_replicas || applicant.are_values_missing || replaces_dead_member || is_no_fuller
    }

    /// A node that does not fit even with the others will not follow, so the rest has to fit without it.
    fn fits_with_others(&self, applicant: &Applicant) -> bool {
        let mut joiners = applicant.waiting.clone();
        joiners.insert(applicant.name.clone(), applicant.seat.clone());
        while joiners.contains_key(&applicant.name) {
            let seats = Seats::from_iter(self.seats.clone().into_iter().chain(joiners.clone()));
            let forecast = self.forecast(&seats);
            let before = joiners.len();
            joiners.retain(|name, _| !forecast[name].overflows());
            if joiners.len() == before {
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::member_report::MemberReport;
    use crate::report::{DataCounts, Report};

    fn report(entries: usize, entries_max: usize) -> MemberReport {
        let data = DataCounts { entries, entries_max, ..DataCounts::default() };
        MemberReport { copies: Some(1), ..Some(Report { data: Some(data), ..Report::default() }).into() }
    }

    fn seat(zone: Option<&str>) -> Seat {
        Seat { weight: 1, zone: zone.map(Into::into) }
    }

    /// Owners with room for 100 entries each, and the joiners `x` and `y` with room for so many.
    fn census(owners: usize, entries: usize, [x, y]: [usize; 2]) -> Census {
        let names = (0..owners).map(|number| format!("n{number}"));
        let mut reports = BTreeMap::from_iter(names.clone().map(|name| (name, report(entries, 100))));
        reports.extend([("x".into(), report(0, x)), ("y".into(), report(0, y))]);
        Census::new(names.map(|name| (name, seat(None))).collect(), &reports)
    }

    fn applicant(zone: Option<&str>) -> Applicant {
        let waiting = Seats::new();
        Applicant { name: "x".into(), seat: seat(zone), waiting, has_dead_member: false, are_values_missing: false }
    }

    fn is_refused(admission: Admission) -> bool {
        matches!(admission, Admission::NoRoom(_))
    }

    #[test]
    fn an_equal_node_fits_into_a_full_cluster_and_a_small_one_does_not() {
        assert_eq!(census(3, 100, [100; 2]).judge(&applicant(None)), Admission::Fits);
        assert!(is_refused(census(3, 100, [50; 2]).judge(&applicant(None))));
    }

    #[test]
    fn the_first_node_of_a_zone_waits_for_a_second_one_that_fits() {
        let alone = applicant(Some("east"));
        let paired = Applicant { waiting: [("y".into(), seat(Some("east")))].into(), ..alone.clone() };
        assert!(is_refused(census(4, 75, [100; 2]).judge(&alone)));
        assert_eq!(census(4, 75, [100; 2]).judge(&paired), Admission::FitsWithOthers);
        assert!(is_refused(census(4, 75, [100, 10]).judge(&paired)));
    }

    #[test]
    fn a_node_that_is_needed_takes_keys_although_they_do_not_fit() {
        let replacement = Applicant { has_dead_member: true, ..applicant(None) };
        let with_lost_values = Applicant { are_values_missing: true, ..applicant(None) };
        assert_eq!(census(1, 50, [10; 2]).judge(&applicant(None)), Admission::Needed, "values lack a replica");
        assert_eq!(census(2, 160, [100; 2]).judge(&applicant(None)), Admission::Needed, "the others are fuller");
        assert_eq!(census(2, 110, [10; 2]).judge(&replacement), Admission::Needed);
        assert_eq!(census(2, 50, [10; 2]).judge(&with_lost_values), Admission::Needed);
        assert!(is_refused(census(2, 50, [10; 2]).judge(&replacement)), "the others have room");
    }
}
