//! What `ring` and `weigh` say of a change of members, weights or zones.

use clap::Args;
use swimring::server::overview::{PlannedHolder, Preview};
use swimring_proto::wording::names;
use swimring_runtime::options::numbers::readable;

use super::{encoded, plain};

/// Each option can be repeated, or hold several changes, separated by commas.
#[derive(Args, Default)]
pub(in crate::command) struct Changes {
    /// Preview the cluster without this member; can be repeated, or hold several, separated by commas
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    without: Vec<String>,
    /// Preview it with a new member, as NAME, NAME:WEIGHT or NAME:WEIGHT:ZONE; can be repeated, or hold several
    #[arg(long, value_name = "NAME:WEIGHT", value_delimiter = ',')]
    add: Vec<String>,
    /// Preview it with another weight for a member; can be repeated, or hold several
    #[arg(long, value_name = "NAME:WEIGHT", value_delimiter = ',')]
    weight: Vec<String>,
    /// Preview it with a member in another zone, or in none after `NAME:`; can be repeated, or hold several
    #[arg(long, value_name = "NAME:ZONE", value_delimiter = ',')]
    zone: Vec<String>,
}

impl Changes {
    pub(in crate::command) fn of_weight(member: &str, weight: u16) -> Self {
        Self { weight: vec![format!("{member}:{weight}")], ..Self::default() }
    }

    fn all(&self) -> impl Iterator<Item = (&str, &String)> {
        let fields = [("without", &self.without), ("add", &self.add), ("weight", &self.weight), ("zone", &self.zone)];
        fields.into_iter().flat_map(|(field, values)| values.iter().map(move |value| (field, value)))
    }

    pub(in crate::command) fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }

    pub(in crate::command) fn path(&self) -> String {
        let parts = Vec::from_iter(self.all().map(|(field, value)| format!("{field}={}", encoded(value))));
        format!("/ring/plan?{}", parts.join("&"))
    }

    /// A node of 0.1.6 or earlier ignores weights and zones.
    pub(in crate::command) fn are_covered_by(&self, preview: &Preview) -> bool {
        preview.holders.is_some() || self.weight.is_empty() && self.zone.is_empty()
    }
}

fn holders(preview: &Preview) -> impl Iterator<Item = &PlannedHolder> {
    preview.holders.iter().flatten()
}

fn has_values(preview: &Preview) -> bool {
    holders(preview).any(|holder| holder.entries_before > 0)
}

pub(super) fn show(preview: &Preview) {
    outln!("{:.1} % of all keys would move", preview.plan.moved * 100.0);
    let titles = format!("  {:>11} {:>11} {:>10}", "HOLDS NOW", "HOLDS THEN", "FULL THEN");
    outln!("{:<20} {:>8} {:>8}{}", "NAME", "NOW", "THEN", if has_values(preview) { &titles } else { "" });
    for owner in &preview.plan.owners {
        let holder = holders(preview).find(|holder| holder.name == owner.name && has_values(preview));
        let bytes = holder.map(cells).unwrap_or_default();
        outln!("{:<20} {:>7.2}% {:>7.2}%{bytes}", owner.name, owner.before * 100.0, owner.after * 100.0);
    }
    if let Some(warning) = lack_of_room(preview) {
        outln!("warning: {warning}");
    }
}

fn cells(holder: &PlannedHolder) -> String {
    let before = readable(holder.bytes_before as usize);
    let after = readable(holder.bytes_after as usize);
    let fill = holder.fill_after.map_or("-".into(), |fill| format!("{:.0}%", fill * 100.0));
    format!("  {before:>11} {after:>11} {fill:>10}")
}

/// What moves once a member has its new weight.
pub(in crate::command) fn movement(preview: &Preview, member: &str) -> String {
    let mut text = format!("{:.1} % of all keys move", preview.plan.moved * 100.0);
    if let Some(holder) = holders(preview).find(|holder| holder.name == member && has_values(preview)) {
        let before = readable(holder.bytes_before as usize);
        let after = readable(holder.bytes_after as usize);
        text += &format!(", and {member} will hold {after} instead of {before}");
    }
    plain(&text)
}

/// `None` if everything fits.
pub(in crate::command) fn lack_of_room(preview: &Preview) -> Option<String> {
    if preview.plan.owners.iter().all(|owner| owner.after == 0.0) {
        return Some("no member would own keys".into());
    }
    let fills = holders(preview).filter_map(|holder| Some((&holder.name, holder.fill_after?)));
    let (members, fills): (Vec<&String>, Vec<f64>) = fills.filter(|(_, fill)| *fill > 1.0).unzip();
    let percent = 100.0 * fills.into_iter().reduce(f64::max)?;
    let members = plain(&names(&members));
    Some(format!("the values do not fit: {members} would be up to {percent:.0} % full, and refuse new values"))
}
