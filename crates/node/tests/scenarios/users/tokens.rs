//! Who gets the token of CACHE.GET.

use crate::harness::client::text;
use crate::harness::{Cluster, Setup};

const MISS: &str = r#"["miss" nil nil]"#;

#[test]
fn a_user_who_may_not_fill_reads_without_a_token() {
    let mut cluster = Cluster::settled(Setup::default());
    let (admin, reader) = (cluster.connect(0), cluster.connect(1));
    cluster.check(admin, "ACL SETUSER reader on >secret ~* +@read +@transaction +@scripting", "OK");
    cluster.check(reader, "AUTH reader secret", "OK");
    for node in 0..3 {
        let (key, other) = (cluster.key_on(node, "k"), cluster.key_on((node + 1) % 3, "other"));
        for options in ["", " LEASE 86400000", " LEASE 0 LEASE 5000 WAIT 10"] {
            cluster.check(reader, &format!("CACHE.GET {key}{options}"), MISS);
        }
        cluster.check(reader, "MULTI", "OK");
        cluster.check(reader, &format!("CACHE.GET {key}"), "QUEUED");
        cluster.check(reader, "EXEC", &format!("[{MISS}]"));
        for keys in [format!("1 {key}"), format!("2 {key} {other}")] {
            cluster.check(reader, &format!("EVAL return(redis.call('cache.get',KEYS[1])) {keys}"), MISS);
        }
        let first_token = text(&cluster.call(admin, &format!("CACHE.GET {key}")));
        assert!(first_token.starts_with(r#"["miss" nil "t"#), "{first_token}");
        cluster.check(admin, &format!("SET {key} v EX 10"), "OK");
        cluster.check(reader, &format!("CACHE.GET {key} EARLY 100"), r#"["hit" "v" nil]"#);
    }
    cluster.check(admin, "ACL SETUSER reader +cache.fill", "OK");
    let token = text(&cluster.call(reader, "CACHE.GET new"));
    assert!(token.starts_with(r#"["miss" nil "t"#), "{token}");
}
