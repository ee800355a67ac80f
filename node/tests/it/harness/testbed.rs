//! The directory of a test: its CA, identities and files, and how nodes and clusters start in it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rcgen::{CertificateParams, Issuer, KeyPair, SanType};
use swimring::{Builder, Name, Preset, certs};
use swimring_runtime::os::file_limit;

use super::process::swimring_at;
use super::{Node, PROGRAM, run, swimring, text, wait_for_agreement};

/// The names of the nodes of a cluster, in their order.
pub(crate) const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// The temporary directory, unless it leaves too little room for the paths of sockets, as that of macOS does.
fn short_temp_dir() -> PathBuf {
    let usual = std::env::temp_dir();
    if usual.as_os_str().len() <= 24 { usual } else { "/tmp".into() }
}

/// A temporary directory with a CA in `ca`, in which a test issues identities and starts nodes. Removed at the end of
/// the test.
pub(crate) struct Testbed {
    pub(crate) path: PathBuf,
}

impl Testbed {
    pub(crate) fn new() -> Self {
        // All tests share the limit, and some open hundreds of connections.
        file_limit::raise();
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = short_temp_dir().join(format!("swimring-it-{}-{number}", std::process::id()));
        fs::create_dir_all(&path).expect("the directory can be created");
        let cluster = Name::new("test").expect("the name is valid");
        certs::make_authority(&cluster, &path.join("ca")).expect("the CA can be created");
        Self { path }
    }

    pub(crate) fn path_to(&self, name: &str) -> String {
        self.path.join(name).to_string_lossy().into_owned()
    }

    #[track_caller]
    pub(crate) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path.join(file)).expect("the file exists")
    }

    /// Writes a file, and returns its path.
    pub(crate) fn write(&self, file: &str, content: impl AsRef<[u8]>) -> String {
        fs::write(self.path.join(file), content).expect("the file is writable");
        self.path_to(file)
    }

    pub(crate) fn set_mode(&self, file: &str, mode: u32) {
        fs::set_permissions(self.path.join(file), fs::Permissions::from_mode(mode)).expect("the mode can be set");
    }

    /// Copies a directory of `tests/it/golden`. Makes every file private, because Git does not keep modes.
    pub(crate) fn copy_golden(&self, from: &str, to: &str) {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/it/golden").join(from);
        fs::create_dir_all(self.path.join(to)).expect("the directory can be created");
        for entry in fs::read_dir(source).expect("the directory is part of the repository").flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let target = format!("{to}/{name}");
            if entry.path().is_dir() {
                self.copy_golden(&format!("{from}/{name}"), &target);
            } else {
                fs::copy(entry.path(), self.path.join(&target)).expect("the file can be copied");
                self.set_mode(&target, 0o600);
            }
        }
    }

    /// The path of the identity `name`. Issues it first if there is none yet, which takes no process.
    pub(crate) fn identity(&self, name: &str) -> String {
        let directory = self.path.join(name);
        if !directory.exists() {
            let name = Name::new(name).expect("the name is valid");
            certs::issue(&self.path.join("ca"), &name, &[], 2, &directory).expect("the CA can sign");
        }
        self.path_to(name)
    }

    pub(crate) fn create_ca(&self, directory: &str, cluster: &str) {
        let output = run(&["certs", "ca", "--cluster", cluster, "--out", &self.path_to(directory)]);
        assert!(output.status.success(), "{}", text(&output.stderr));
    }

    pub(crate) fn try_renew(&self, ca: &str, identity: &str) -> Output {
        run(&["certs", "renew", "--ca", &self.path_to(ca), "--identity", &self.path_to(identity)])
    }

    pub(crate) fn renew(&self, ca: &str, identity: &str) {
        let output = self.try_renew(ca, identity);
        assert!(output.status.success(), "{identity}: {}", text(&output.stderr));
    }

    /// Issues an identity for the node `name` into `directory`, with the command.
    pub(crate) fn issue(&self, ca: &str, name: &str, directory: &str, days: &str) {
        let ca = self.path_to(ca);
        let out = self.path_to(directory);
        let output = run(&["certs", "issue", "--ca", &ca, "--name", name, "--out", &out, "--days", days]);
        assert!(output.status.success(), "{}", text(&output.stderr));
    }

    /// Replaces the certificate of the identity `name` by one for `cluster` that expires after `valid`.
    pub(crate) fn replace_certificate(&self, name: &str, cluster: &str, valid: Duration) {
        let key = KeyPair::from_pem(&self.read("ca/ca.key")).expect("the key is valid");
        let issuer = Issuer::from_ca_cert_pem(&self.read("ca/ca.pem"), key).expect("the CA certificate is valid");
        let own = self.read(&format!("{name}/node.key"));
        let mut params = CertificateParams::default();
        let uri = format!("swimring://{cluster}/{name}").try_into().expect("a URI is ASCII");
        params.subject_alt_names.push(SanType::URI(uri));
        params.not_after = time::OffsetDateTime::now_utc() + valid;
        let certificate =
            params.signed_by(&KeyPair::from_pem(&own).expect("the key is valid"), &issuer).expect("the CA can sign");
        self.write(&format!("{name}/node.pem"), certificate.pem());
    }

    /// Starts `N` nodes with the first of [`NAMES`] and these options, and waits until they agree.
    pub(crate) fn cluster<const N: usize>(&self, options: &[&str]) -> [Node; N] {
        let names = std::array::from_fn(|number| NAMES[number]);
        let nodes = start_all(names, |name, seeds| self.node(name, seeds, options));
        wait_for_agreement(&nodes.each_ref(), N);
        nodes
    }

    /// Starts the node `name` on free ports. Does not wait until it has joined.
    pub(crate) fn node(&self, name: &str, seeds: &[&Node], options: &[&str]) -> Node {
        self.start_program(Path::new(PROGRAM), name, seeds, options)
    }

    /// Like [`node`](Self::node), without options.
    pub(crate) fn start(&self, name: &str, seeds: &[&Node]) -> Node {
        self.node(name, seeds, &[])
    }

    /// Like [`node`](Self::node), with the program of any release.
    pub(crate) fn start_program(&self, program: &Path, name: &str, seeds: &[&Node], options: &[&str]) -> Node {
        let seeds: Vec<String> = seeds.iter().map(|seed| seed.gossip.clone()).collect();
        let mut command = swimring_at(program);
        command.args(self.node_command(name, name, &seeds, options).get_args()).stdin(Stdio::null());
        self.spawn(name, command)
    }

    /// Starts a node from any command, with its log in `NAME.log`.
    pub(crate) fn spawn(&self, name: &str, command: Command) -> Node {
        let log = format!("{name}.log");
        Node::start(command, self.path.join(&log)).unwrap_or_else(|| panic!("{name} has ended: {}", self.read(&log)))
    }

    /// The builder of the node `name` inside this process, on free ports.
    pub(crate) fn builder(&self, name: &str) -> Builder {
        Builder::new(self.identity(name)).listen(([127, 0, 0, 1], 0).into()).preset(Preset::Local)
    }

    /// Starts a node whose admin socket and log have their own name. Returns `None` if it exits before it listens.
    pub(crate) fn start_with(&self, identity: &str, socket: &str, seeds: &[String], more: &[&str]) -> Option<Node> {
        Node::start(self.node_command(identity, socket, seeds, more), self.path.join(format!("{socket}.log")))
    }

    /// The command that starts a node.
    pub(crate) fn node_command(&self, identity: &str, socket: &str, seeds: &[String], more: &[&str]) -> Command {
        let mut command = swimring();
        command.args(["node", "--http", "127.0.0.1:0", "--log-format", "json", "--identity", &self.identity(identity)]);
        if !more.contains(&"--preset") {
            command.args(["--preset", "local"]);
        }
        if !more.contains(&"--admin") {
            command.args(["--admin", &self.path_to(&format!("{socket}.sock"))]);
        }
        if !more.contains(&"--listen") {
            command.args(["--listen", "127.0.0.1:0"]);
        } else if !more.contains(&"--listen-calls") {
            // The default is the port after the one for gossip, which another process may have taken.
            command.args(["--listen-calls", "127.0.0.1:0"]);
        }
        for seed in seeds {
            command.args(["--seed", seed]);
        }
        command.args(more).stdin(Stdio::null());
        command
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// Starts the first node, and then the others with it as their seed. Does not wait until they have joined.
pub(crate) fn start_all<const N: usize>(names: [&str; N], start: impl Fn(&str, &[&Node]) -> Node) -> [Node; N] {
    let mut nodes = Vec::new();
    for name in names {
        nodes.push(start(name, nodes.first().as_slice()));
    }
    nodes.try_into().ok().expect("each name has a node")
}
