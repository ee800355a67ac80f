//! The draws that the model needs beyond those of `Rng`.

use swimring_membership::Rng;

pub(crate) trait Draw {
    fn between(&mut self, low: f64, high: f64) -> f64;
    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T;

    fn happens(&mut self, probability: f64) -> bool {
        self.between(0.0, 1.0) < probability
    }
}

impl Draw for Rng {
    fn between(&mut self, low: f64, high: f64) -> f64 {
        let fraction = self.next_u64() as f64 / u64::MAX as f64;
        low + fraction * (high - low)
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())]
    }
}
