//! The project that a process runs in, from which its development cluster gets its name.

use std::path::{Path, PathBuf};
use std::{env, io};

use swimring_membership::Name;

/// Files at the root of a project. All packages of a Cargo workspace share one lock file.
const MARKERS: [&str; 8] =
    [".git", "Cargo.lock", "package.json", "pyproject.toml", "go.mod", "Gemfile", "composer.json", "pom.xml"];
/// How much of the program's name goes into that of its cluster.
const PROGRAM_LETTERS_MAX: usize = 40;
const HASH_DIGITS: usize = 8;

pub struct Project {
    root: PathBuf,
    has_marker: bool,
}

impl Project {
    pub fn of_this_process() -> io::Result<Self> {
        let explain = |problem| io::Error::other(format!("cannot find the working directory: {problem}"));
        let directory = env::current_dir().map_err(explain)?;
        Ok(Self::around(&directory, env::home_dir().as_deref()))
    }

    /// The search ends below `home`, which is a Git repository if the user keeps dotfiles in one.
    fn around(directory: &Path, home: Option<&Path>) -> Self {
        let mut candidates = directory.ancestors().take_while(|ancestor| Some(*ancestor) != home);
        let marked = candidates.find(|candidate| MARKERS.iter().any(|marker| candidate.join(marker).exists()));
        Self { root: marked.unwrap_or(directory).into(), has_marker: marked.is_some() }
    }

    /// False if the working directory is in no project, and only stands for one.
    pub fn has_marker(&self) -> bool {
        self.has_marker
    }

    /// Each program has its own cluster, because another one would own values whose methods it lacks.
    pub fn cluster_of_this_program(&self) -> Name {
        let program = env::current_exe().ok().or_else(|| env::args_os().next().map(PathBuf::from));
        self.cluster_of(&program.unwrap_or_default())
    }

    fn cluster_of(&self, program: &Path) -> Name {
        let file = program.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
        let mut dashed = file.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
        dashed.truncate(PROGRAM_LETTERS_MAX);
        let name = format!("{dashed}-{}", self.hash());
        Name::new(name.trim_start_matches('-')).expect("it is short, and has only letters, digits and inner dashes")
    }

    /// Whether this is the cluster of one of the project's programs.
    pub fn has(&self, cluster: &Name) -> bool {
        cluster.as_str().ends_with(&self.hash())
    }

    fn hash(&self) -> String {
        blake3::hash(self.root.as_os_str().as_encoded_bytes()).to_hex()[..HASH_DIGITS].into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_program_of_each_project_has_one_cluster() {
        let home = tempfile::tempdir().unwrap();
        for marker in [".git", "shop/.git", "shop/tool/Cargo.lock"] {
            std::fs::create_dir_all(home.path().join(marker)).unwrap();
        }
        let project = |directory| Project::around(&home.path().join(directory), Some(home.path()));
        let cluster = |directory, program| project(directory).cluster_of(Path::new(program));
        assert_eq!(cluster("shop", "debug/web"), cluster("shop/src", "release/web"));
        assert_ne!(cluster("shop", "web"), cluster("shop", "worker"));
        assert_ne!(cluster("shop", "web"), cluster("shop/tool", "web"));
        assert_ne!(cluster("one", "web"), cluster("other", "web"));
        let long = "x".repeat(99);
        for program in ["", "_Mein Büro_", &long] {
            assert!(project("shop").has(&cluster("shop", program)));
            assert!(!project("one").has(&cluster("shop", program)));
        }
    }
}
