//! Starts the applications and the proxies.

use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use swimring::{Name, certs};

/// How long nginx may take until it listens.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// The ports of the servers.
pub(crate) struct Servers {
    pub(crate) plain: u16,
    pub(crate) owner: u16,
    pub(crate) entry: u16,
    pub(crate) nginx: u16,
    /// The application has no TLS, so a second nginx ends it.
    pub(crate) nginx_with_tls: u16,
    /// A key of the owner.
    pub(crate) key: String,
    processes: Vec<Child>,
}

pub(crate) fn directory() -> PathBuf {
    std::env::temp_dir().join(format!("swimring-bench-{}", std::process::id()))
}

impl Servers {
    pub(crate) fn start() -> Self {
        let listeners = [(); 6].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port is free"));
        let [plain, owner, entry, nginx, nginx_with_tls, tls] =
            listeners.map(|listener| listener.local_addr().expect("it is bound").port());
        let mut servers =
            Self { plain, owner, entry, nginx, nginx_with_tls, key: String::new(), processes: Vec::new() };

        let name = |name: &str| Name::new(name).expect("the name is valid");
        let ca = directory().join("ca");
        certs::make_authority(&name("bench"), &ca).expect("the CA can be created");
        for node in ["owner", "entry"] {
            certs::issue(&ca, &name(node), &[], 2, &directory().join(node)).expect("it can be issued");
        }
        servers.start_application(plain, &[]);
        let seed = servers.start_application(owner, &["owner"]);
        servers.key = servers.start_application(entry, &["entry", &seed]);
        servers.start_nginx(nginx, "", "http", plain);
        servers.start_nginx(tls, "ssl", "http", plain);
        servers.start_nginx(nginx_with_tls, "", "https", tls);
        servers
    }

    /// Returns the line that it prints.
    fn start_application(&mut self, port: u16, node: &[&str]) -> String {
        let mut command = Command::new(std::env::current_exe().expect("the program has a path"));
        command.args(["--serve", &port.to_string()]).args(node).current_dir(directory()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("the application starts");
        let output = BufReader::new(process.stdout.take().expect("it is piped"));
        self.processes.push(process);
        output.lines().map_while(Result::ok).next().expect("the application serves")
    }

    fn start_nginx(&mut self, port: u16, listen_options: &str, scheme: &str, upstream: u16) {
        let configuration = format!(
            "daemon off; master_process off; pid {port}.pid; events {{ worker_connections 1000; }}
            http {{
                access_log off; keepalive_requests 100000000;
                client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
                proxy_http_version 1.1; proxy_set_header Connection ''; proxy_ignore_client_abort on;
                proxy_buffer_size 64k; proxy_buffers 4 64k; proxy_max_temp_file_size 0;
                proxy_ssl_protocols TLSv1.3; ssl_protocols TLSv1.3; ssl_certificate owner/node.pem; ssl_certificate_key owner/node.key;
                upstream next {{ server 127.0.0.1:{upstream}; keepalive 256; keepalive_requests 100000000; }}
                server {{ listen 127.0.0.1:{port} {listen_options}; location / {{ proxy_pass {scheme}://next; }} }}
            }}"
        );
        let file = directory().join(format!("{port}.conf"));
        std::fs::write(&file, configuration).expect("the directory is writable");
        let nginx = Command::new("nginx").args(["-e", "stderr", "-p"]).arg(directory()).arg("-c").arg(file).spawn();
        // Listed before the wait, so that a panic ends it too.
        self.processes.push(nginx.expect("nginx is installed"));
        let nginx = self.processes.last_mut().expect("it was just added");
        let begun = Instant::now();
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            assert!(matches!(nginx.try_wait(), Ok(None)), "nginx has ended");
            assert!(begun.elapsed() < START_TIMEOUT, "nginx does not listen on port {port}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for process in &mut self.processes {
            _ = process.kill().and_then(|()| process.wait());
        }
        _ = std::fs::remove_dir_all(directory());
    }
}
