//! Sends every command of the table to node 0, by one entrance and for keys in one location.

use crate::harness::Cluster;
use crate::harness::client::ClientId;
use crate::harness::example::words_of;
use crate::harness::http::HttpRequest;
use commands::{Command, Flags, Properties, Run};
use protocol::Value;

/// The user of all requests.
pub(super) const USER: &str = "walker";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Entrance {
    Resp,
    HttpCall,
    HttpPipe,
    Script,
    Multi,
    /// With a further key on another node, which makes it a transaction.
    ScriptOverNodes,
    MultiOverNodes,
}

/// What node 0 is to the keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Location {
    Local,
    Forwarded,
    Replica,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Way {
    pub(super) entrance: Entrance,
    pub(super) location: Location,
}

/// One command that was sent.
pub(super) struct Sent {
    pub(super) command: &'static Command,
    replies: Vec<Value>,
    by: Client,
}

enum Client {
    Resp(ClientId),
    Http(HttpRequest),
}

impl Way {
    pub(super) fn all() -> impl Iterator<Item = Way> {
        use Entrance::{HttpCall, HttpPipe, Multi, MultiOverNodes, Resp, Script, ScriptOverNodes};
        let entrances = [Resp, HttpCall, HttpPipe, Script, Multi, ScriptOverNodes, MultiOverNodes];
        let locations = [Location::Local, Location::Forwarded, Location::Replica];
        entrances.into_iter().flat_map(move |entrance| locations.map(|location| Way { entrance, location }))
    }

    pub(super) fn is_script(self) -> bool {
        matches!(self.entrance, Entrance::Script | Entrance::ScriptOverNodes)
    }

    pub(super) fn is_multi(self) -> bool {
        matches!(self.entrance, Entrance::Multi | Entrance::MultiOverNodes)
    }

    /// The commands that are sent around each one.
    pub(super) fn framing(self) -> &'static [&'static str] {
        match self.entrance {
            Entrance::Resp | Entrance::HttpCall | Entrance::HttpPipe => &[],
            Entrance::Script | Entrance::ScriptOverNodes => &["eval"],
            Entrance::Multi => &["multi", "exec"],
            Entrance::MultiOverNodes => &["multi", "type", "exec"],
        }
    }

    /// Whether the row allows this entrance.
    fn takes(self, command: &Command) -> bool {
        match command.run {
            Run::Container => false,
            _ if self.is_script() => !command.flags.has(Flags::NOSCRIPT),
            _ if self.is_multi() => {
                !command.flags.has(Flags::NO_MULTI) && !command.has(Properties::NOT_QUEUED)
            }
            Run::Session(_) | Run::Connection(_) => self.entrance != Entrance::HttpCall,
            _ => true,
        }
    }

    /// A hash tag for keys in this location.
    pub(super) fn tag(self, cluster: &Cluster) -> String {
        let location_of = |key: &String| match cluster.primary_of(key) {
            0 => Location::Local,
            _ if cluster.replicas_of(key).contains(&0) => Location::Replica,
            _ => Location::Forwarded,
        };
        (0..1_000)
            .map(|number| format!("{{{number}}}"))
            .find(|tag| location_of(tag) == self.location)
            .expect("16 partitions have all three")
    }
}

/// The commands of a walk, each with a client of its own.
pub(super) struct Walk {
    way: Way,
    unsent: Vec<(&'static Command, ClientId)>,
    pub(super) sent: Vec<Sent>,
}

impl Walk {
    /// Logs the clients in, as a user with these ACL rules.
    pub(super) fn prepare(
        cluster: &mut Cluster,
        way: Way,
        rules: &str,
        is_wanted: impl Fn(&Command) -> bool,
    ) -> Walk {
        let admin = cluster.connect(0);
        cluster.check(admin, &format!("ACL SETUSER {USER} on nopass ~* &* {rules}"), "OK");
        let rows = commands::table::all().iter().filter(|row| way.takes(row) && is_wanted(row));
        let unsent: Vec<_> = rows.map(|row| (row, cluster.connect(0))).collect();
        assert!(unsent.len() > 200, "{way:?} takes only {} commands", unsent.len());
        unsent.iter().for_each(|(_, client)| cluster.send(*client, &format!("AUTH {USER} any")));
        for (_, client) in &unsent {
            assert_eq!(crate::harness::client::text(&cluster.wait(*client)), "OK");
        }
        Walk { way, unsent, sent: Vec::new() }
    }

    /// Sends all commands; `pace` runs after each.
    pub(super) fn send(&mut self, cluster: &mut Cluster, pace: impl Fn(&mut Walk, &mut Cluster)) {
        let tag = self.way.tag(cluster);
        let elsewhere = cluster.key_on((cluster.primary_of(&tag) + 1) % 3, "elsewhere");
        for (command, client) in std::mem::take(&mut self.unsent) {
            let words = words_of(command, &format!("{tag}{}", command.name));
            let argv: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
            let line = words.join(" ");
            let script = "EVAL return(redis.pcall(unpack(ARGV)))";
            let mut by_resp = |lines: &[&str]| {
                lines.iter().for_each(|line| cluster.send(client, line));
                Client::Resp(client)
            };
            let by = match self.way.entrance {
                Entrance::Resp => by_resp(&[&line]),
                Entrance::Script => by_resp(&[&format!("{script} 1 {tag} {line}")]),
                Entrance::ScriptOverNodes => by_resp(&[&format!("{script} 2 {tag} {elsewhere} {line}")]),
                Entrance::Multi => by_resp(&["multi", &line, "exec"]),
                Entrance::MultiOverNodes => by_resp(&["multi", &format!("type {elsewhere}"), &line, "exec"]),
                Entrance::HttpCall => Client::Http(HttpRequest::call(cluster, 0, USER, &argv)),
                Entrance::HttpPipe => Client::Http(HttpRequest::pipe(cluster, 0, USER, &argv)),
            };
            self.sent.push(Sent { command, replies: Vec::new(), by });
            pace(self, cluster);
        }
    }

    /// Sends each command when the one before it has been answered.
    pub(super) fn run(&mut self, cluster: &mut Cluster) {
        self.send(cluster, |walk, cluster| {
            let sent = walk.sent.last_mut().expect("it has just been sent");
            cluster.until(&format!("{} by {:?}", sent.command.name, walk.way), |cluster| {
                sent.is_answered(cluster, walk.way)
            });
        });
    }
}

impl Sent {
    pub(super) fn is_answered(&mut self, cluster: &mut Cluster, way: Way) -> bool {
        match &self.by {
            Client::Resp(client) => self.replies.extend(std::iter::from_fn(|| cluster.reply(*client))),
            Client::Http(request) => self.replies.extend(request.reply()),
        }
        self.replies.len() > if way.is_multi() { way.framing().len() } else { 0 }
    }

    /// The command's own error, wherever its entrance puts that.
    pub(super) fn error(&self, way: Way) -> Option<String> {
        let nested = match self.replies.last() {
            Some(Value::Array(replies)) if way.is_multi() => replies.last(),
            _ => None,
        };
        self.replies
            .iter()
            .chain(nested)
            .find(|reply| matches!(reply, Value::Error(_)))
            .map(crate::harness::client::text)
    }
}
