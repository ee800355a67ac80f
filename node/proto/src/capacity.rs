//! What each member would hold with other members, weights or zones, and whether that fits.
//!
//! `status`, `check`, `ring`, `weigh` and a joining node all ask [`Census::forecast`], or the [`Layout`] below it.

#![expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use them")]

use std::collections::BTreeMap;

pub use self::joining::{Admission, Applicant};
pub use self::shares::{Layout, Seat};
use crate::member_report::MemberReport;
use crate::report::DataCounts;

mod joining;
mod shares;

/// The seats of the members that own keys, by name.
pub type Seats = BTreeMap<String, Seat>;

/// The fraction of its limits that a store holds.
pub fn fill(data: &DataCounts) -> f64 {
    fraction(data.entries as f64, data.entries_max as f64).max(fraction(data.bytes as f64, data.bytes_max as f64))
}

/// A limit of zero stands for none.
fn fraction(held: f64, limit: f64) -> f64 {
    if limit == 0.0 { 0.0 } else { held / limit }
}

/// Values, in each unit for which a store has a limit.
#[derive(Copy, Clone, PartialEq, Debug, Default)]
pub struct Amount {
    pub entries: f64,
    /// Of keys and values.
    pub bytes: f64,
    /// With their overhead.
    pub memory: f64,
}

impl Amount {
    fn plus(self, other: Self) -> Self {
        Self {
            entries: self.entries + other.entries,
            bytes: self.bytes + other.bytes,
            memory: self.memory + other.memory,
        }
    }

    fn times(self, factor: f64) -> Self {
        Self { entries: self.entries * factor, bytes: self.bytes * factor, memory: self.memory * factor }
    }
}

/// What a store holds, and may hold.
#[derive(Copy, Clone, Debug)]
struct Stock {
    held: Amount,
    /// `None`: it evicts values, so any share fits.
    limit: Option<Amount>,
}

impl Stock {
    fn of(report: &MemberReport) -> Option<Self> {
        let data = report.basics.as_ref()?.data.as_ref()?;
        let memory = report.memory_use.unwrap_or_default();
        let held = Amount { entries: data.entries as f64, bytes: data.bytes as f64, memory: memory.values as f64 };
        let memory_max = memory.values_max.unwrap_or(0);
        let limit =
            Amount { entries: data.entries_max as f64, bytes: data.bytes_max as f64, memory: memory_max as f64 };
        Some(Self { held, limit: (!data.evicts).then_some(limit) })
    }

    fn fill_with(&self, amount: Amount) -> Option<f64> {
        let limit = self.limit?;
        let by_count = fraction(amount.entries, limit.entries);
        Some(by_count.max(fraction(amount.bytes, limit.bytes)).max(fraction(amount.memory, limit.memory)))
    }
}

/// What one member holds or would hold, as an owner and as a replica.
#[derive(Copy, Clone, PartialEq, Debug, Default)]
pub struct Holding {
    /// The fraction of all values.
    pub share: f64,
    pub amount: Amount,
    /// The fraction of its limits. `None` if these are not known, or if it evicts.
    pub fill: Option<f64>,
}

impl Holding {
    pub fn overflows(&self) -> bool {
        self.fill.is_some_and(|fill| fill > 1.0)
    }
}

/// The present owners, and what some or all members have reported of their stores.
#[derive(Clone, Debug)]
pub struct Census {
    seats: Seats,
    stocks: BTreeMap<String, Stock>,
    /// The most that any value has.
    copies: u8,
}

impl Census {
    pub fn new<'a>(seats: Seats, reports: impl IntoIterator<Item = (&'a String, &'a MemberReport)>) -> Self {
        let mut census = Self { seats, stocks: BTreeMap::new(), copies: 0 };
        for (name, report) in reports {
            census.stocks.extend(Stock::of(report).map(|stock| (name.clone(), stock)));
            census.copies = census.copies.max(report.copies.unwrap_or(0));
        }
        census
    }

    pub fn seats(&self) -> &Seats {
        &self.seats
    }

    pub fn layout(&self) -> Layout {
        Layout::new(self.seats.values().cloned(), self.copies)
    }

    /// What each member would hold if the owners had these seats.
    ///
    /// A store gains a part of the values that it lacks, or loses a part of its own. So the forecast includes what
    /// is uneven today, such as a large collection.
    pub fn forecast(&self, seats: &Seats) -> BTreeMap<String, Holding> {
        let shares_now = self.shares(&self.seats);
        let all_values = self.all_values(&shares_now);
        let holding = |name: &String, share: f64| {
            let stock = self.stocks.get(name);
            let amount = match stock.zip(shares_now.get(name)) {
                Some((stock, now)) if share < *now => stock.held.times(share / now),
                Some((stock, now)) => {
                    let gained = fraction(share - now, 1.0 - now);
                    stock.held.times(1.0 - gained).plus(all_values.times(gained))
                }
                None => all_values.times(share),
            };
            Holding { share, amount, fill: stock.and_then(|stock| stock.fill_with(amount)) }
        };
        self.shares(seats).into_iter().map(|(name, share)| (name.clone(), holding(name, share))).collect()
    }

    fn shares<'a>(&self, seats: &'a Seats) -> BTreeMap<&'a String, f64> {
        let layout = Layout::new(seats.values().cloned(), self.copies);
        seats.keys().zip(layout.for_each_kind(seats.values(), Layout::share)).collect()
    }

    /// Each value once, judging by the owners that have reported.
    fn all_values(&self, shares: &BTreeMap<&String, f64>) -> Amount {
        let mut held = Amount::default();
        let mut reported_share = 0.0;
        for (stock, share) in shares.iter().filter_map(|(name, share)| Some((self.stocks.get(*name)?, share))) {
            held = held.plus(stock.held);
            reported_share += share;
        }
        held.times(fraction(1.0, reported_share))
    }

    /// How full each owner would be without one other member. Leaves out those that evict, or would get no more values.
    pub fn fills_without_one(&self) -> BTreeMap<&String, f64> {
        let growths = self.layout().for_each_kind(self.seats.values(), Layout::growth_without_one);
        let fill = |name: &String, growth: Option<f64>| {
            let stock = self.stocks.get(name)?;
            stock.fill_with(stock.held.times(growth?))
        };
        self.seats.keys().zip(growths).filter_map(|(name, growth)| Some((name, fill(name, growth)?))).collect()
    }
}
