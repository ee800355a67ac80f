//! Gets answers in a form in which those of two servers can be compared.

use crate::harness::redis::{Answer, RedisClient};

impl Answer {
    /// Without what may differ in the answer to the command `name`. `has_long_scores`: the peer writes 17 digits.
    pub(super) fn comparable(self, name: &str, has_long_scores: bool) -> Self {
        match self {
            Self::Line(line) if has_long_scores && line.starts_with(',') => {
                Self::Line(line[1..].parse::<f64>().map_or(line, |score| format!(",{score}")))
            }
            // The end of a script's error names the line in the script.
            Self::Line(line) => Self::Line(line.split(" script:").next().unwrap_or_default().into()),
            // Redis 7.2 still writes 17 digits when it scans a large sorted set.
            Self::Text(text) if name == "ZSCAN" || has_long_scores && name.trim_start_matches('B').starts_with('Z') => {
                Self::Text(text.parse::<f64>().map_or(text, |score| score.to_string()))
            }
            Self::Text(_) | Self::Set(_) | Self::Map(_) => self,
            Self::Array(parts) => {
                let mut parts: Vec<_> = parts.into_iter().map(|part| part.comparable(name, has_long_scores)).collect();
                if let "HGETALL" | "HSCAN" | "ZSCAN" = name {
                    parts = parts.chunks(2).map(|pair| Self::Array(pair.to_vec())).collect();
                }
                let is_scan = name.ends_with("SCAN");
                if is_scan || matches!(name, "HGETALL" | "HKEYS" | "HVALS" | "SMEMBERS" | "SUNION" | "SINTER" | "SDIFF")
                {
                    parts.sort();
                }
                if is_scan {
                    parts.dedup();
                }
                Self::Array(parts)
            }
        }
    }
}

impl RedisClient {
    /// Sends a command on one key through a script, or as it is.
    pub(super) fn ask_in(&mut self, is_in_script: bool, command: &[String]) -> Answer {
        if !is_in_script {
            return self.call(command);
        }
        let [name, key, rest @ ..] = command else { return self.call(command) };
        let script = ["EVAL", "return redis.pcall(ARGV[1], KEYS[1], unpack(ARGV, 2))", "1", key, name];
        self.call(&script.into_iter().chain(rest.iter().map(String::as_str)).collect::<Vec<_>>())
    }

    /// Follows the cursor of `HSCAN`, `SSCAN` or `ZSCAN` to its end. Returns all that was found, or the first error.
    pub(super) fn scan(&mut self, is_in_script: bool, command: &[String]) -> Answer {
        let mut command = command.to_vec();
        let mut all = Vec::new();
        for _ in 0..10_000 {
            let answer = self.ask_in(is_in_script, &command);
            let Answer::Array(parts) = &answer else { return answer };
            let [Answer::Text(cursor), Answer::Array(found)] = &parts[..] else { return answer };
            all.extend_from_slice(found);
            if cursor == "0" {
                return Answer::Array(all);
            }
            command[2].clone_from(cursor);
        }
        Answer::Line("the scan does not end".into())
    }
}
