//! Identity files in all the forms in which people save and mount them, and the errors for invalid ones.

use std::path::Path;

use swimring::certs::Identity;

use crate::harness::{Testbed, run, text, wait_for_agreement};

const FILES: [&str; 4] = ["node.pem", "node.key", "ca.pem", "cluster.key"];

pub(crate) fn utf16(text: &str) -> Vec<u8> {
    let units = std::iter::once(0xfeff).chain(text.encode_utf16());
    units.flat_map(u16::to_le_bytes).collect()
}

/// Replaces the content of each identity file by what `save` makes of it.
fn rewrite(directory: &str, save: impl Fn(&str) -> Vec<u8>) {
    for file in FILES {
        let path = Path::new(directory).join(file);
        let original = std::fs::read_to_string(&path).expect("the identity was issued");
        std::fs::write(&path, save(&original)).expect("the file is writable");
    }
}

/// The error from loading an invalid identity.
fn load_error(directory: &str) -> String {
    Identity::load(Path::new(directory)).expect_err("the identity is refused").to_string()
}

#[test]
fn identity_files_load_with_any_line_breaks_quotes_indentation_and_encoding() {
    let testbed = Testbed::new();
    type Save = fn(&str) -> Vec<u8>;
    let forms: [(&str, Save); 7] = [
        ("windows", |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into()),
        ("utf16", |text| utf16(&text.replace('\n', "\r\n"))),
        ("variable", |text| text.replace('\n', "\\n").into()),
        ("quoted", |text| format!("\"{}\"\n", text.trim_end()).into()),
        ("indented", |text| text.lines().map(|line| format!("    {line}  \n")).collect::<String>().into()),
        ("one-line", |text| text.replace('\n', " ").into()),
        ("trimmed", |text| text.trim_end().into()),
    ];
    for (name, save) in forms {
        testbed.issue("ca", name, name, "2");
        rewrite(&testbed.path_to(name), save);
        let loaded = Identity::load(Path::new(&testbed.path_to(name)));
        assert_eq!(loaded.map(|identity| identity.name.to_string()).map_err(|e| e.to_string()), Ok(name.into()));
        let shown = run(&["certs", "show", &testbed.path_to(&format!("{name}/node.pem"))]);
        assert!(text(&shown.stdout).contains(&format!("node {name} of cluster test")), "{}", text(&shown.stderr));
        testbed.renew("ca", name);
    }
    // An upper-case secret is the same secret: the nodes accept each other.
    testbed.write("quoted/cluster.key", testbed.read("quoted/cluster.key").to_uppercase());
    let a = testbed.start("utf16", &[]);
    let b = testbed.start("quoted", &[&a]);
    wait_for_agreement(&[&a, &b], 2);
}

#[test]
fn a_second_ca_certificate_appended_without_a_line_break_is_trusted() {
    let testbed = Testbed::new();
    testbed.issue("ca", "a", "a", "2");
    testbed.create_ca("next", "test");
    let both = format!("{}{}", testbed.read("ca/ca.pem").trim_end(), testbed.read("next/ca.pem"));
    assert!(both.contains("-----END CERTIFICATE----------BEGIN CERTIFICATE-----"));
    testbed.write("a/ca.pem", both);
    let shown = text(&run(&["certs", "show", &testbed.path_to("a/ca.pem")]).stdout);
    assert_eq!(shown.matches("authority of cluster test").count(), 2, "{shown}");
    let alone = text(&run(&["certs", "show", &testbed.path_to("next/ca.pem")]).stdout);
    assert!(shown.ends_with(&format!("\n\n{alone}")), "{shown}");
    testbed.renew("next", "a");
    Identity::load(Path::new(&testbed.path_to("a"))).expect("the new authority is trusted");
}

#[test]
fn the_error_for_an_invalid_file_names_the_file_the_cause_and_the_remedy() {
    let testbed = Testbed::new();
    testbed.issue("ca", "a", "a", "2");
    let read = |file: &str| std::fs::read(testbed.path_to(&format!("a/{file}"))).expect("the file exists");
    let certificate = read("node.pem");
    let key = read("node.key");
    let encrypted = text(&key).replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY").into_bytes();
    let hyphens = text(&certificate).replace("-----", "----").into_bytes();
    let garbled = text(&certificate).replace("\nMII", "\nAAA").into_bytes();
    for (file, bytes, cause) in [
        ("ca.pem", Vec::new(), "it is empty"),
        ("ca.pem", certificate[..certificate.len() / 2].to_vec(), "cut off"),
        ("ca.pem", b"\x30\x82\x01\x7e\x30\x82\x01\x23\xa0\x03".to_vec(), "openssl x509 -inform der"),
        ("ca.pem", garbled, "its certificate 1"),
        ("ca.pem", hyphens, "five hyphens"),
        ("node.pem", key, "its first section is `PRIVATE KEY`"),
        ("node.pem", b"LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0t".to_vec(), "base64 -d"),
        ("node.key", certificate, "its first section is `CERTIFICATE`"),
        ("node.key", encrypted, "openssl pkey"),
        ("cluster.key", b"abc".to_vec(), "there are 3"),
        ("cluster.key", format!("+f{}", "0".repeat(62)).into(), "character 1"),
    ] {
        let original = read(file);
        let path = testbed.path_to(&format!("a/{file}"));
        std::fs::write(&path, bytes).expect("the file is writable");
        let error = load_error(&testbed.path_to("a"));
        assert!(error.contains(&path) && error.contains(cause), "{file}, {cause}: {error}");
        std::fs::write(&path, original).expect("the file is writable");
    }
    Identity::load(Path::new(&testbed.path_to("a"))).expect("the original files are restored");
}

#[test]
fn the_error_for_a_world_readable_kubernetes_secret_names_the_manifest_settings() {
    let testbed = Testbed::new();
    testbed.issue("ca", "a", "a", "2");
    testbed.set_mode("a/cluster.key", 0o644);
    let error = load_error(&testbed.path_to("a"));
    for part in ["cluster.key", "chmod 600", "defaultMode: 0440", "fsGroup"] {
        assert!(error.contains(part), "{part}: {error}");
    }
}

#[test]
fn a_certificate_with_an_invalid_lifetime_or_host_is_not_issued() {
    let testbed = Testbed::new();
    testbed.issue("ca", "a", "a", "2");
    let original = std::fs::read(testbed.path_to("a/node.pem")).expect("the identity was issued");
    let ca = testbed.path_to("ca");
    let identity = testbed.path_to("a");
    let new = testbed.path_to("b");
    for arguments in [
        vec!["certs", "renew", "--ca", &ca, "--identity", &identity, "--days", "0"],
        vec!["certs", "issue", "--ca", &ca, "--name", "b", "--out", &new, "--days", "0"],
        vec!["certs", "issue", "--ca", &ca, "--name", "b", "--out", &new, "--host", "b.example:7946"],
    ] {
        let output = run(&arguments);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {}", text(&output.stderr));
    }
    assert_eq!(std::fs::read(testbed.path_to("a/node.pem")).expect("the file exists"), original);
    assert!(!Path::new(&new).exists());
}
