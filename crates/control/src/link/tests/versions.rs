//! Links between releases. The `upgrade` acceptance scenario does the same against the released binary.

use super::*;

fn raised_map() -> ClusterMap {
    let mut map = map();
    map.apply(&MapCommand::RaiseFeatureLevel { level: FeatureLevel::LATEST, members: map.incarnations() });
    map
}

#[tokio::test]
async fn both_ends_use_the_newest_version_that_both_speak() {
    for (dialer_max, acceptor_max, expected) in
        [(14, 15, 14), (15, 14, 14), (15, 15, 15), (16, 15, 15), (15, 16, 15)]
    {
        for (kind, is_encrypted) in
            [(DATA, false), (DATA, true), (Kind::Control, false), (Kind::Control, true)]
        {
            let acceptor = links(ACCEPTOR, 20, "hush", false, 7, is_encrypted).up_to(Version(acceptor_max));
            let (http, mut results) = serve(acceptor).await;
            let dialer = dialer(10, "hush", 7).up_to(Version(dialer_max));
            let near = dialer.dial(target(http), kind).await.expect("welcome");
            let far = results.recv().await.expect("served").expect("welcome");
            assert_eq!((near.version, far.version), (Version(expected), Version(expected)));
        }
    }
}

#[tokio::test]
async fn a_dialer_without_a_common_version_is_told_what_is_spoken() {
    let (http, _results) = serve(acceptor("hush", false)).await;
    let later = Links { versions: Versions { min: Version(90), max: Version(91) }, ..dialer(10, "hush", 7) };
    let refused = later.dial(target(http), DATA).await.expect_err("too new").to_string();
    assert!(refused.contains("hypercache-link/14 to 15: versions 90 to 91 are offered"), "{refused}");
}

#[tokio::test]
async fn an_older_release_is_refused_in_both_directions_once_the_level_has_risen() {
    let (http, _results) = serve_by(acceptor("hush", false), raised_map).await;
    let older = dialer(11, "hush", 0).up_to(Version::OLDEST);
    let refused = older.dial(target(http), Kind::Control).await.expect_err("too old").to_string();
    assert!(
        refused.contains("409") && refused.contains(&format!("feature level {}", FeatureLevel::LATEST)),
        "{refused}"
    );

    let dialer = dialer(10, "hush", 7);
    dialer.set_feature_level(FeatureLevel::LATEST);
    assert_eq!(dialer.dial(target(http), DATA).await.expect("welcome").version, Version::LATEST);
    let (http, _results) = serve(acceptor("hush", false).up_to(Version::OLDEST)).await;
    assert!(matches!(dialer.dial(target(http), DATA).await, Err(LinkError::Outdated(_))));
}

#[tokio::test]
async fn only_builds_before_the_previous_release_are_told_how_to_upgrade() {
    for max in 6..=14 {
        let versions = Versions { min: Version(6), max: Version(max) };
        for (dialing, accepting) in [(versions, Versions::OWN), (Versions::OWN, versions)] {
            let (http, _results) = serve(Links { versions: accepting, ..acceptor("hush", false) }).await;
            let dialer = Links { versions: dialing, ..dialer(10, "hush", 7) };
            match dialer.dial(target(http), DATA).await {
                Ok(link) => assert_eq!((max, link.version), (14, Version::OLDEST)),
                Err(error) => {
                    assert!(max < 14 && error.to_string().contains("stop all nodes"), "{max}: {error}");
                }
            }
        }
    }
}

#[test]
fn the_latest_version_supports_the_latest_level() {
    assert_eq!(Version::LATEST.feature_level(), FeatureLevel::LATEST);
}
