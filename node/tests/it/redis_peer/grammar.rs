//! Random commands from the grammar in `commands.txt`.

use std::collections::BTreeMap;

pub(super) struct Grammar {
    /// The choices for each name, each as often as its weight says.
    rules: BTreeMap<String, Vec<String>>,
    state: u64,
}

impl Grammar {
    pub(super) fn new(seed: u64) -> Self {
        // Read at run time, so that a change of the grammar needs no build.
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/redis_peer/commands.txt");
        let text = std::fs::read_to_string(path).expect("the grammar is there");
        let mut rules = BTreeMap::<String, Vec<String>>::new();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (head, choices) = line.split_once(':').expect(line);
            let (name, weight) = head.split_once(' ').expect(line);
            for _ in 0..weight.parse::<usize>().expect(line) {
                rules.entry(name.into()).or_default().extend(choices.split('|').map(str::to_owned));
            }
        }
        Self { rules, state: seed }
    }

    pub(super) fn below(&mut self, end: usize) -> usize {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 33) as usize % end
    }

    pub(super) fn command(&mut self) -> Vec<String> {
        let mut command = Vec::new();
        self.expand("command", &mut command);
        command
    }

    fn expand(&mut self, name: &str, command: &mut Vec<String>) {
        if let Some(name) = name.strip_suffix('*') {
            let most = if self.below(6) == 0 { 150 } else { 3 };
            for _ in 0..=self.below(most) {
                self.expand(name, command);
            }
            return;
        }
        if let Some((first, end)) = name.split_once("..") {
            let first: i64 = first.parse().expect(name);
            let end: i64 = end.parse().expect(name);
            return command.push((first + self.below((end - first) as usize) as i64).to_string());
        }
        let at = self.below(self.rules.get(name).expect(name).len());
        let choice = self.rules[name][at].clone();
        for (number, part) in choice.split('"').enumerate() {
            if number % 2 == 1 {
                command.push(part.into());
                continue;
            }
            for word in part.split_whitespace() {
                match word.strip_prefix('$') {
                    Some(name) => self.expand(name, command),
                    None => command.push(word.into()),
                }
            }
        }
    }
}
