//! What a call of a method stores, and what it leaves alone.

use std::collections::HashMap;

use swimring::{Copies, MapError, Store, StoreLimits};

use super::*;

#[test]
fn a_method_that_only_reads_writes_nothing() {
    const LENGTH: Method<HashMap<u8, u8>, (), usize> = Method::new("length");
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(2, |builder| builder.method(LENGTH, |table, (), _| table.len())).await;
        let tables: Map<str, _> = nodes[0].map("tables");
        assert_eq!(tables.call(LENGTH, "k", &()).await, Ok(0));
        assert_eq!(tables.get("k").await, Ok(None));
        let version = tables.put("k", &(0..50).zip(0..50).collect()).await.unwrap();
        assert_eq!(tables.call(LENGTH, "k", &()).await, Ok(50));
        assert_eq!(tables.get_with_version("k").await.unwrap().unwrap().1, version);
    });
}

#[test]
fn a_change_that_cannot_be_stored_leaves_the_old_value() {
    crate::seeds([0]).run(async |sim| {
        let limits = StoreLimits { entries_max: 10, bytes_max: 100 };
        sim.start(2, move |builder| app(builder).store(Store::with_limits(limits))).await;
        let tallies = map(&sim, 0, "plain");
        let mut stored = 0;
        let full = loop {
            match tallies.call(NOTE, "k", &stored).await {
                Ok(total) => stored = total,
                Err(error) => break error,
            }
        };
        assert_eq!(full, MapError::Full);
        assert!(stored > 0);
        assert_eq!(tallies.call(NOTE, "k", &FATAL).await, Err(MapError::Panicked));
        assert_eq!(tallies.clone().copies(Copies::Exactly(2)).call(NOTE, "k", &0).await, Err(MapError::TooFewCopies));
        let unknown: Method<Tally, String, ()> = Method::new("later");
        let of_strings: Method<Tally, String, ()> = Method::new("note");
        assert_eq!(tallies.call(unknown, "k", "x").await, Err(MapError::UnknownMethod("later".into())));
        assert!(matches!(tallies.call(of_strings, "k", "x").await, Err(MapError::OtherType(_))));
        let changes: Method<Tally, u64, Option<u64>> = Method::new("note");
        assert_eq!(tallies.wait_for(changes, "k", &0).await, Err(MapError::NotReadOnly));
        assert_eq!(read(&tallies, "k").await.total(), stored);
    });
}

#[test]
fn a_value_that_a_method_has_removed_is_absent_for_all_operations() {
    crate::seeds([0]).run(async |sim| {
        sim.start(2, app).await;
        let tallies = map(&sim, 0, "plain");
        assert_eq!(tallies.call(NOTE, "k", &1).await, Ok(1));
        assert_eq!(tallies.call(TAKE, "k", &()).await, Ok(1));
        assert_eq!(tallies.get("k").await, Ok(None));
        assert_eq!(tallies.count().await, Ok(0));
        assert_eq!(tallies.touch("k").await, Ok(false));
        assert_eq!(tallies.delete("k").await, Ok(false));
        assert!(tallies.put_if("k", &Tally::default(), None).await.is_ok());
    });
}

#[test]
#[should_panic(expected = "registered twice")]
fn two_methods_with_one_name_are_refused() {
    crate::seeds([0]).run(async |sim| _ = sim.start(1, |builder| app(app(builder))).await);
}
