//! Compares the operations on words with those on single arcs.

use std::collections::{BTreeMap, BTreeSet};

use swimring_membership::Rng;

use super::*;
use crate::replica::stored::cells::{Cells, Layout};
use crate::replica::stored::encoding::{decode, encode};
use crate::replica::stored::positions::{Position, Positions, Scheme};

fn draw(rng: &mut Rng) -> BTreeSet<u16> {
    let end = [1, 64, 256, 260, 700][rng.index(5)];
    (0..[0, 2, 30, 200][rng.index(4)]).map(|_| rng.below(end) as u16).collect()
}

fn arcs_of(numbers: &BTreeSet<u16>) -> Arcs {
    numbers.iter().copied().collect()
}

#[test]
fn arcs_behave_like_a_set_of_numbers() {
    let mut rng = Rng::new(1);
    for _ in 0..300 {
        let one = draw(&mut rng);
        let other = draw(&mut rng);
        let mut arcs = arcs_of(&one);
        assert!(arcs.iter().eq(one.iter().copied()));
        assert_eq!((arcs.len(), arcs.is_empty()), (one.len(), one.is_empty()));
        assert!(other.iter().all(|number| arcs.has(*number) == one.contains(number)));
        assert_eq!(arcs.among(&arcs_of(&other)), arcs_of(&(&one & &other)));
        assert_eq!(arcs.without(&arcs_of(&other)), arcs_of(&(&one - &other)));
        let parts = arcs.split_by(|number| number % 5);
        assert_eq!(parts.iter().map(|(_, part)| part.len()).sum::<usize>(), one.len());
        for (class, part) in parts {
            assert!(part.iter().eq(arcs.iter().filter(|number| number % 5 == class)));
        }
        arcs.add(&arcs_of(&other));
        assert_eq!(arcs, arcs_of(&(&one | &other)));
    }
}

#[test]
fn arcs_are_encoded_as_a_list_of_numbers_or_of_words() {
    let mut rng = Rng::new(2);
    for _ in 0..300 {
        let numbers = draw(&mut rng);
        let mut words = vec![0_u64; numbers.last().map_or(0, |last| usize::from(last / 64) + 1)];
        for number in &numbers {
            words[usize::from(number / 64)] |= 1 << (number % 64);
        }
        let forms = [encode(&(0_u8, &numbers)), encode(&(1_u8, &words))];
        assert_eq!(encode(&arcs_of(&numbers)), forms[usize::from(numbers.len() > 8 * words.len())]);
        for bytes in forms {
            assert_eq!(decode(&bytes), Ok(arcs_of(&numbers)));
        }
    }
}

#[test]
fn the_bits_of_a_ring_become_the_same_arcs_and_cells() {
    let mut rng = Rng::new(3);
    for arcs_log2 in 8..=21 {
        let division = Division(arcs_log2);
        let bits: Vec<u64> = (0..1_u32 << (arcs_log2 - 6)).map(|_| rng.next_u64()).collect();
        let mut cells = Cells::none(Layout::new(GROUPS_LOG2, arcs_log2));
        for group in (0..GROUPS).step_by(273) {
            let arcs = division.arcs_in(&bits, group);
            assert!(arcs.iter().all(|number| number < division.arcs_of_group()));
            division.add_cells(&arcs, cells.group_mut(group.into()));
            for number in 0..division.arcs_of_group() {
                let start = division.start_of(ArcId { group, number });
                let bit = start.arc(arcs_log2).0 as usize;
                assert_eq!(arcs.has(number), bits[bit / 64] >> (bit % 64) & 1 == 1);
                assert_eq!(arcs.has(number), cells.has(start));
            }
        }
    }
}

#[test]
fn each_arc_has_only_the_position_that_was_set_last() {
    let mut rng = Rng::new(4);
    let mut positions = Positions::new(Scheme { era: 0, division: Division(22) });
    let mut expected = BTreeMap::new();
    for stamp in 1..100 {
        let numbers = draw(&mut rng);
        let position = Position { stamp, count: 0 };
        positions.set(0, &arcs_of(&numbers), Some(position));
        expected.extend(numbers.into_iter().map(|number| (number, position)));
        assert!(positions.group(0).iter().all(|bundle| !bundle.arcs.is_empty()));
        assert_eq!(positions.group(0).iter().map(|bundle| bundle.arcs.len()).sum::<usize>(), expected.len());
        for (&number, &position) in &expected {
            assert_eq!(positions.of(ArcId { group: 0, number }), position);
        }
    }
}
