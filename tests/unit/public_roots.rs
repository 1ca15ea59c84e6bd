//! A certificate without `ca.crt`, whose root is one of the system's.

use std::process::Command;

use chrono::Utc;
use rivven_operator::broker::Certificate;
use rivven_test_support::certificates::Ca;

const TEST: &str =
    "public_roots::clients_trust_the_root_of_the_image_and_no_broker_restarts_for_it";
const CHILD: &str = "RIVVEN_TEST_OWN_ROOTS";

#[test]
fn clients_trust_the_root_of_the_image_and_no_broker_restarts_for_it() {
    // A process reads the system's roots once, from the file that its environment names.
    let Some(roots) = std::env::var_os(CHILD) else {
        let roots = tempfile::NamedTempFile::new().unwrap();
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", TEST])
            .envs([(CHILD, roots.path()), ("SSL_CERT_FILE", roots.path())])
            .output();
        let output = String::from_utf8(output.unwrap().stdout).unwrap();
        return assert!(output.contains("ok. 1 passed"), "{output}");
    };
    let (public, private) = (Ca::new("public"), Ca::new("private"));
    std::fs::write(roots, Ca::new("other").pem() + &public.pem()).unwrap();
    for (root, is_public) in [(&public, true), (&private, false)] {
        let intermediate = root.intermediate("intermediate");
        let own = intermediate.issue(&["rivven.example.com"]);
        let chain = own.certificate + &intermediate.pem();
        let read =
            |ca, clients| Certificate::read(chain.as_bytes(), own.key.as_bytes(), ca, clients);

        let certificate = read(None, None).unwrap();
        assert_eq!(certificate.problem("rivven.example.com", Utc::now()), None);
        assert_eq!(
            certificate.authorities,
            if is_public { root.pem() } else { chain.clone() }
        );
        // Earlier releases took the chain as the CA.
        assert_eq!(
            certificate.hash,
            read(Some(chain.as_bytes()), None).unwrap().hash
        );
        let mutual = read(None, Some(chain.as_bytes()));
        assert!(mutual.err().unwrap().contains("mutual TLS needs it"));
    }
}
