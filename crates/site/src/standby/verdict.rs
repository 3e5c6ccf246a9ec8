//! Whether a source's keys may replace the standby's. Everything that deletes a standby's keys asks here.

use super::context::Halt;
use super::source::{Offer, replid_of};
use commands::site::{Consent, Lineage, Position, Site, Stop};
use stdx::planted;

/// A server without a lineage has lost its data if it has fewer than this share of the standby's keys.
const LOSS_DIVISOR: u64 = 2;

/// What the standby has.
#[derive(Clone, Copy)]
pub(super) struct Held<'a> {
    pub(super) site: &'a Site,
    pub(super) lineage: Option<Lineage>,
    pub(super) position: Option<&'a Position>,
}

/// How the source's keys relate to the standby's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Descent {
    /// They have every write that the standby has.
    Descends,
    /// The source has no lineage that says. Its number of keys decides.
    Unknown,
    /// They have nothing to do with each other.
    Unrelated,
    /// The source once had writes that only the standby has now.
    Lost,
    /// The source was promoted before it had all writes that the standby has.
    Branched,
}

impl Held<'_> {
    pub(super) fn descent_of(&self, offer: &Offer) -> Descent {
        let (site, offered) = (self.site, offer.greeting.as_ref().map(|it| it.lineage));
        let branch_from = |cluster| offered?.branch.filter(|it| it.from.timeline.cluster == cluster);
        if let (Some(origin), Some(offered)) = (site.origin, offered) {
            let cluster = origin.timeline.cluster;
            let cut =
                self.position.filter(|it| it.replid == replid_of(cluster)).map_or(origin.cut, |it| it.offset);
            return match branch_from(cluster) {
                _ if offered.descends_from(origin.timeline, cut) => Descent::Descends,
                _ if offered.timeline.cluster == cluster => Descent::Lost,
                Some(branch) if branch.history != Some(offered.timeline.history) => Descent::Lost,
                Some(_) => Descent::Branched,
                None => Descent::Unrelated,
            };
        }
        if !site.has_synced {
            // `REPLICAOF` may have been given in the belief that the former standby has all writes.
            let lacks_writes =
                offered.zip(self.lineage).is_some_and(|(offered, own)| offered.lacks_writes_of(&own));
            return if lacks_writes { Descent::Branched } else { Descent::Unrelated };
        }
        self.descent_by_ids(offer)
    }

    /// For a Redis, or a cluster below feature level 9.
    fn descent_by_ids(&self, offer: &Offer) -> Descent {
        let was_cluster = self.site.origin.is_some() || self.site.source_id.is_some();
        let Some(position) = self.position else {
            let is_other = was_cluster && self.site.followed_cluster() != offer.cluster;
            return if is_other { Descent::Unrelated } else { Descent::Unknown };
        };
        let is_of_cluster = position.replid.starts_with(&replid_of(0)[..24]);
        match &offer.former {
            _ if offer.cluster.is_some() && offer.replid == position.replid => Descent::Unknown,
            _ if offer.cluster.is_some() || is_of_cluster => Descent::Unrelated,
            _ if offer.replid == position.replid && position.offset <= offer.offset => Descent::Descends,
            Some((replid, end)) if *replid == position.replid && position.offset < *end => Descent::Descends,
            // Without a redirect it has restarted from an old file. With one it is a promoted replica, a little behind.
            Some((replid, _)) if *replid == position.replid && self.site.consent == Consent::None => {
                Descent::Lost
            }
            _ => Descent::Unknown,
        }
    }

    /// The position from which the source may be able to go on.
    pub(super) fn resumable(&self, offer: &Offer) -> Option<&Position> {
        let position = self.position?;
        let is_continued = offer.former.as_ref().is_some_and(|it| it.0 == position.replid);
        let is_possible = matches!(self.descent_of(offer), Descent::Descends | Descent::Unknown);
        (is_possible && (position.replid == offer.replid || is_continued)).then_some(position)
    }
}

impl Descent {
    /// Whether a full sync may replace the standby's `keys`. `follows_loss` is the directive `on-source-loss`.
    pub(super) fn permit(
        self,
        site: &Site,
        offer: &Offer,
        keys: u64,
        follows_loss: bool,
    ) -> Result<(), Halt> {
        let name = &offer.name;
        let reason = match self {
            _ if keys == 0 || follows_loss || site.consent == Consent::Any => return Ok(()),
            _ if planted("follow-a-source-that-has-lost-keys") => return Ok(()),
            Descent::Descends => return Ok(()),
            // Clients fill a source again after its loss, which brings none of the lost keys back.
            Descent::Unknown if offer.keys >= keys / LOSS_DIVISOR && site.stop != Some(Stop::SourceLoss) => {
                return Ok(());
            }
            Descent::Unrelated if site.consent == Consent::Unrelated => return Ok(()),
            Descent::Unknown => format!("{name} has probably lost keys that this standby has"),
            Descent::Unrelated => {
                format!("another server answers at {name} than the one that this standby has followed")
            }
            Descent::Lost => format!("{name} may have lost writes that this standby has"),
            Descent::Branched => format!("{name} was promoted without the last writes that this cluster has"),
        };
        let text = format!(
            "{reason}, so this cluster keeps its keys. The source may have newer ones, so compare them. To take \
             writes here in its place, run REPLICAOF NO ONE. To replace these keys with the source's, run RESYNC, or \
             set on-source-loss follow"
        );
        Err(Halt(if site.stop == Some(Stop::Replaced) { Stop::Replaced } else { Stop::SourceLoss }, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use commands::site::{Branch, Origin, Timeline};

    const SOURCE: Timeline = Timeline { cluster: 1, history: 256 };
    const OTHER: Timeline = Timeline { cluster: 2, history: 256 };

    fn cluster(timeline: Timeline, branch: Option<Branch>) -> Offer {
        let lineage = Lineage { timeline, term: 0, branch };
        let greeting = Some(Site::default().greeting(lineage, Vec::new()));
        Offer {
            cluster: Some(timeline.cluster),
            greeting,
            replid: replid_of(timeline.cluster),
            ..Offer::default()
        }
    }

    fn branch(cut: u64, is_drained: bool) -> Option<Branch> {
        let from = Origin { timeline: SOURCE, term: 0, cut };
        Some(Branch { from, history: Some(OTHER.history), is_drained, is_takeover: false, first_cut: None })
    }

    fn redis(replid: &str, former: Option<(&str, u64)>, keys: u64) -> Offer {
        let former = former.map(|(replid, end)| (replid.to_owned(), end));
        Offer { replid: replid.to_owned(), offset: 200, former, keys, ..Offer::default() }
    }

    /// Whether a standby with 1,000 keys goes on: by itself, and after `REPLICAOF` has named that address.
    fn goes_on(site: &Site, replid: &str, offer: &Offer) -> [bool; 2] {
        let position = Position { replid: replid.to_owned(), offset: 100, db: 0 };
        let own = Lineage { timeline: SOURCE, term: 0, branch: None };
        [Consent::None, Consent::Unrelated].map(|consent| {
            let site = &Site { consent, ..site.clone() };
            let held = Held { site, lineage: Some(own), position: site.has_synced.then_some(&position) };
            let descent = held.descent_of(offer);
            assert!(descent.permit(site, offer, 0, false).is_ok(), "it has nothing to lose");
            assert!(descent.permit(site, offer, 1_000, true).is_ok(), "it is a pure cache");
            assert!(
                descent.permit(&Site { consent: Consent::Any, ..site.clone() }, offer, 1_000, false).is_ok()
            );
            descent.permit(site, offer, 1_000, false).is_ok()
        })
    }

    #[test]
    fn a_standby_of_a_cluster_follows_only_descendants_by_itself() {
        let origin = Some(Origin { timeline: SOURCE, term: 0, cut: 0 });
        let site = Site { has_synced: true, origin, ..Site::default() };
        for (offer, expected) in [
            (cluster(SOURCE, None), [true, true]),
            (cluster(Timeline { history: 257, ..SOURCE }, None), [false, false]),
            (cluster(OTHER, None), [false, true]),
            (cluster(OTHER, branch(100, false)), [true, true]),
            (cluster(OTHER, branch(99, true)), [false, false]),
            (cluster(Timeline { history: 257, ..OTHER }, branch(100, true)), [false, false]),
            (redis("a", None, 5_000), [false, true]),
        ] {
            assert_eq!(goes_on(&site, &replid_of(SOURCE.cluster), &offer), expected, "{offer:?}");
        }
    }

    #[test]
    fn a_standby_of_a_redis_goes_by_ids_and_then_by_keys() {
        let site = Site { has_synced: true, ..Site::default() };
        for (offer, expected) in [
            (redis("a", None, 0), [true, true]),
            (redis("b", Some(("a", 101)), 0), [true, true]),
            (redis("b", Some(("a", 100)), 990), [false, true]),
            (redis("b", Some(("a", 100)), 10), [false, false]),
            (redis("b", None, 990), [true, true]),
            (redis("b", None, 0), [false, false]),
            (cluster(OTHER, None), [false, true]),
        ] {
            assert_eq!(goes_on(&site, "a", &offer), expected, "{offer:?}");
        }
    }

    #[test]
    fn a_stop_outlasts_the_refilling_of_a_redis() {
        let source = Some(("first".to_owned(), 1));
        let mut site = Site { source, has_synced: true, stop: Some(Stop::SourceLoss), ..Site::default() };
        assert_eq!(goes_on(&site, "a", &redis("b", None, 5_000)), [false, false]);
        site.redirect(("its replica".to_owned(), 1));
        assert_eq!(goes_on(&site, "a", &redis("b", None, 5_000)), [false, false]);
        assert_eq!(goes_on(&site, "a", &redis("b", Some(("a", 101)), 1_000)), [true, true]);
    }

    #[test]
    fn own_keys_stay_if_the_former_standby_lacks_the_last_writes() {
        for (branch, expected) in [(None, true), (branch(100, true), true), (branch(100, false), false)] {
            assert_eq!(goes_on(&Site::default(), "", &cluster(OTHER, branch))[1], expected, "{branch:?}");
        }
    }
}
