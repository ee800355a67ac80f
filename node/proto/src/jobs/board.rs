//! All records that one node knows. Each change has a number, so two nodes exchange only what is new.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{JobId, Record};

/// Most records of one message. They take 4 MB at most.
const RECORDS_MAX: usize = 1_024;

/// What two nodes tell each other, as JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Exchange {
    pub records: Vec<Record>,
    /// The number of the sender's last change among them.
    pub until: u64,
    pub has_more: bool,
    /// In a request: up to which change the sender has the receiver's records.
    pub received: u64,
    /// In a response: the sender's time of day.
    pub clock_ms: u64,
}

#[derive(Debug, Default)]
pub struct Board {
    /// With the number of their last change.
    records: BTreeMap<JobId, (u64, Record)>,
    changes: u64,
}

impl Board {
    pub fn records(&self) -> impl ExactSizeIterator<Item = &Record> {
        self.records.values().map(|(_, record)| record)
    }

    pub fn record(&self, id: &JobId) -> Record {
        self.records
            .get(id)
            .map_or_else(|| Record { id: id.clone(), ..Record::default() }, |(_, record)| record.clone())
    }

    /// Rises with each change.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    pub fn merge(&mut self, other: Record) {
        let mut record = self.record(&other.id);
        if record.merge(other) {
            self.changes += 1;
            self.records.insert(record.id.clone(), (self.changes, record));
        }
    }

    pub fn write(&mut self, id: &JobId, change: impl FnOnce(&mut Record)) {
        let mut record = self.record(id);
        change(&mut record);
        record.revision += 1;
        self.merge(record);
    }

    fn of_job(&self, name: &str) -> Vec<Record> {
        self.records().filter(|record| record.id.name == name).cloned().collect()
    }

    /// Asks for an extra run of each shard.
    pub fn ask_for_run(&mut self, now: u64, name: &str, shards: u32) {
        for record in self.of_job(name).into_iter().filter(|record| record.id.shards == shards) {
            self.merge(Record { asked_ms: now.max(record.asked_ms + 1), ..record });
        }
    }

    /// Empty records stay, so that a member that was away does not bring the job back.
    pub fn forget(&mut self, name: &str) {
        for Record { id, resets, revision, asked_ms, .. } in self.of_job(name) {
            self.merge(Record { id, resets: resets + 1, revision, served_ms: asked_ms, ..Record::default() });
        }
    }

    /// The records that have changed after the change with this number.
    pub fn since(&self, change: u64) -> Exchange {
        let mut changed = Vec::from_iter(self.records.values().filter(|(number, _)| *number > change));
        changed.sort_by_key(|(number, _)| *number);
        let has_more = changed.len() > RECORDS_MAX;
        changed.truncate(RECORDS_MAX);
        let until = changed.last().map_or(self.changes, |(number, _)| *number);
        Exchange {
            records: changed.into_iter().map(|(_, record)| record.clone()).collect(),
            until,
            has_more,
            ..Exchange::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_records_travel_in_several_messages_and_then_only_the_changes() {
        let id = |shard| JobId { name: "a".into(), shards: 1_500, shard };
        let mut board = Board::default();
        for shard in (0..1_500).rev() {
            board.write(&id(shard), |_| ());
        }
        let first = board.since(0);
        let second = board.since(first.until);
        assert!(first.has_more && !second.has_more);
        assert_eq!(first.records.len() + second.records.len(), 1_500);
        board.write(&id(7), Record::cut_off);
        assert_eq!(board.since(second.until).records, [board.record(&id(7))]);
    }
}
