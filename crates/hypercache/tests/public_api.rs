//! Every public path of a released version. Removing one breaks this test's build, as it would a user's.

use hypercache::config::{self, Config};
use std::collections::BTreeMap;

#[allow(unused_imports, reason = "that they resolve is what is tested")]
mod released {
    use hypercache::admin_client::{AdminClient as _, ClientError as _, Response as _};
    use hypercache::allocator::{Mimalloc as _, collect as _, delay_purges as _, report as _};
    use hypercache::cli::{command as _, run as _};
    use hypercache::config::redis_names::{all as _, value as _};
    use hypercache::config::{
        Acks as _, BufferLimit as _, BufferLimits as _, Checked as _, Config as _, DATABASES as _,
        DIRECTIVES as _, Directive as _, Directives as _, Fsync as _, HostPort as _, IoBackend as _,
        Kind as _, Loaded as _, Mistake as _, NAME_LEN_MAX as _, Place as _, Refusal as _, SavePoint as _,
        SavePoints as _, Secret as _, Section as _, Settings as _, TlsFiles as _, Value as _,
        WITNESS_FLAGS as _, check_file as _, check_text as _, load as _, markdown as _,
        process_environment as _, toml_document as _,
    };
    use hypercache::control::disk::{Disk as _, DiskError as _, RaftLog as _, open as _};
    use hypercache::control::hex::node as _;
    use hypercache::control::{
        Addresses as _, ClusterEvent as _, Control as _, ControlError as _, DataLinks as _, Disk as _,
        DiskError as _, EVENTS_CHANNEL as _, EVENTS_RECENT_MAX as _, LINK_PATH as _, MemberStatus as _,
        NodeStats as _, Percentiles as _, Plane as _, RingEntry as _, Sample as _, StartConfig as _,
        Status as _, refuse_copy as _,
    };
    use hypercache::dashboard::page as _;
    use hypercache::demo::run as _;
    use hypercache::http::{
        Admin as _, Backend as _, CONNECTIONS_MAX as _, CommandFigures as _, EventFeed as _, Figures as _,
        FilterFigures as _, Gate as _, GossipFigures as _, HttpState as _, JSON_MARK as _, Lag as _,
        NodeBackend as _, OpenGate as _, Pending as _, Place as _, RaftFigures as _, Respond as _,
        STREAMS_MAX as _, Secured as _, TTL_SECONDS_MAX as _, UsersGate as _, serve as _,
    };
    use hypercache::import::command::command as _;
    use hypercache::io::{
        Backend as _, Connection as _, Handle as _, LinkRequest as _, Settings as _, Threads as _, start as _,
    };
    use hypercache::load::command::{command as _, run as _};
    use hypercache::load::{
        CONNECTIONS_MAX as _, Command as _, Distribution as _, Format as _, KEYS_MAX as _,
        MGET_KEYS_MAX as _, Options as _, PIPELINE_MAX as _, Protocol as _, Report as _, run as _,
    };
    use hypercache::persist::{OnlyHere as _, Persistence as _, make_room as _};
    use hypercache::platform::{
        Allocator as _, ClusterFacts as _, Ports as _, ServerPlatform as _, processor_time as _,
        resident_bytes as _,
    };
    use hypercache::server::run as _;
    #[cfg(feature = "test-support")]
    use hypercache::{
        control::simulated::{Surroundings, Wire},
        persist::simulated::SimulatedLog,
    };
}

#[test]
fn a_program_loads_a_configuration_from_its_own_flags() {
    let flags = [("node-id".to_owned(), "embedded".to_owned())];
    let config: Config = config::load(&flags, &BTreeMap::new()).expect("the flags are valid").config;
    assert_eq!(config.node_id, "embedded");
}
