//! How full a store would be without the largest other member, as during a rollout or after a crash. Zones are ignored.

use crate::report::DataCounts;

/// With more other members, the exact growth costs too much, and the simple estimate is close to it.
const EXACT_UP_TO: usize = 8;

/// The fraction of its limits that the store would hold. `None` if it evicts, or would get no more values.
///
/// `own` and `others` are the weights of the members that own keys, in any unit.
pub fn fill_without_largest(data: &DataCounts, copies: u8, own: f64, others: &[f64]) -> Option<f64> {
    let growth = growth_without_largest(copies, own, others).filter(|_| !data.evicts)?;
    Some(growth * fill(data))
}

/// The fraction of its limits that a store holds.
pub fn fill(data: &DataCounts) -> f64 {
    let fraction = |held: usize, limit: usize| if limit == 0 { 0.0 } else { held as f64 / limit as f64 };
    fraction(data.entries, data.entries_max).max(fraction(data.bytes, data.bytes_max))
}

/// By which factor the store would grow. `None` if it would get no more values.
pub fn growth_without_largest(copies: u8, own: f64, others: &[f64]) -> Option<f64> {
    let replicas = usize::from(copies) + 1;
    if own == 0.0 || others.len() < replicas {
        return None;
    }
    let (largest, weight) = others.iter().enumerate().max_by(|one, other| one.1.total_cmp(other.1))?;
    if others.len() <= EXACT_UP_TO {
        return Some(held_share(own, &without(others, largest), replicas) / held_share(own, others, replicas));
    }
    let total = own + others.iter().sum::<f64>();
    Some(total / (total - weight))
}

/// The fraction of all values that a member holds: it either owns a key, or holds it among the members after the owner.
fn held_share(own: f64, others: &[f64], replicas: usize) -> f64 {
    let total = own + others.iter().sum::<f64>();
    if replicas == 1 {
        return own / total;
    }
    let after = |owner: usize| others[owner] * held_share(own, &without(others, owner), replicas - 1);
    (own + (0..others.len()).map(after).sum::<f64>()) / total
}

fn without(weights: &[f64], index: usize) -> Vec<f64> {
    [&weights[..index], &weights[index + 1..]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentage for a store that is 60 % full.
    fn percent(copies: u8, own: f64, others: &[f64]) -> Option<u32> {
        let data = DataCounts { entries: 1, entries_max: 100, bytes: 60, bytes_max: 100, ..DataCounts::default() };
        fill_without_largest(&data, copies, own, others).map(|fill| (fill * 100.0).round() as u32)
    }

    #[test]
    fn equal_members_share_the_values_of_the_absent_one() {
        assert_eq!(percent(0, 1.0, &[1.0]), Some(120));
        assert_eq!(percent(1, 1.0, &[1.0; 2]), Some(90));
        assert_eq!(percent(2, 1.0, &[1.0; 3]), Some(80));
        assert_eq!(percent(1, 1.0, &[1.0; 20]), Some(63));
    }

    #[test]
    fn a_heavy_member_leaves_more_behind_but_only_one_replica_of_each_value() {
        assert_eq!(percent(0, 1.0, &[1.0, 4.0, 1.0]), Some(140));
        assert_eq!(percent(1, 1.0, &[1.0, 4.0, 1.0]), Some(105));
        assert_eq!(percent(1, 4.0, &[1.0, 1.0]), Some(64));
    }

    #[test]
    fn a_member_with_all_values_or_without_keys_gets_no_more() {
        assert_eq!(percent(0, 1.0, &[]), None);
        assert_eq!(percent(1, 1.0, &[1.0]), None);
        assert_eq!(percent(1, 0.0, &[1.0; 3]), None);
    }
}
