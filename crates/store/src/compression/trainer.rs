//! Decides which families of a store get a dictionary, and trains it.
//!
//! It samples what is stored, not what is written. So the dictionaries depend on the data and not on its
//! history, and a node that loads the same data comes to about the same size.

use super::dictionary::{Codec, Dictionary};
use super::family::{Families, FamilyIds, WHOLE_STORE};
use super::frame::{Frame, Plain};
use super::{Compressor, StoreCompressor};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// A survey ends at either of these.
const SURVEYED_VALUES: usize = 1_024;
const SURVEYED_BYTES: usize = 2 << 20;
/// Most dictionaries of a store.
const FAMILIES_MAX: usize = 16;
/// A family is tried if it takes so many bytes, and this share of the store's memory. The smallest dictionary has half
/// as many.
const FAMILY_BYTES_MIN: f64 = 128.0 * 1024.0;
const FAMILY_SHARE_MIN: f64 = 0.03;
/// A new family that would take more of those that it comes from is served as well by their dictionaries.
const SPLIT_SHARE_MAX: f64 = 0.85;
/// What a new dictionary, or a pass over all values, has to save.
const GAIN_MIN: f64 = 0.04;
/// Beyond its own memory, a dictionary also has to save this share of the store: it takes a pass over all of that.
const STORE_GAIN_MIN: f64 = 0.01;

/// A dictionary has this share of its family's plain bytes, within these bounds.
const DICTIONARY_SHARE: usize = 64;
const DICTIONARY_BYTES_MIN: usize = 4 * 1024;
const DICTIONARY_BYTES_MAX: usize = 64 * 1024;
/// Bytes of samples for each of its own. One in `HELD_OUT` only tests it.
const SAMPLES_PER_BYTE: usize = 10;
const HELD_OUT: usize = 4;
const SAMPLES_MIN: usize = 12;

/// A family is tried again when its ratio has changed by this much, beyond the error of the sample.
const DRIFT: f64 = 0.08;
/// And after the data has been replaced so often, which doubles with each trial in vain.
const TURNOVER_MIN: f64 = 0.5;
const TURNOVER_MAX: f64 = 8.0;
/// A store that evicts quickly is replaced all the time. For so many surveys after a trial in vain, it tries only
/// families that are new or have drifted.
const PAUSED_SURVEYS: u8 = 4;

/// A copy of a value that may be compressed.
pub struct Sample {
    pub(crate) key: Vec<u8>,
    pub(crate) value: SampledValue,
}

pub(crate) enum SampledValue {
    Plain {
        value: Plain<'static>,
        is_hot: bool,
    },
    Compressed(Vec<u8>, Option<Arc<Dictionary>>),
    /// One that no dictionary helps, since it is long or random: its size, and about what that would be compressed.
    Sized {
        held_bytes: usize,
        least_bytes: usize,
    },
}

/// The values of a store.
pub trait Samples {
    /// Visits different values, evenly drawn, until that breaks or has taken long. Returns for how many each stands.
    fn draw(&mut self, visit: &mut dyn FnMut(Sample) -> ControlFlow<()>) -> f64;
}

/// What a survey has found.
#[derive(Clone, Copy, Debug, Default)]
pub struct Survey {
    /// It has tried one family, and another may be due.
    pub has_trained: bool,
    /// A dictionary has come or gone, so all values have to be looked at.
    pub has_changed: bool,
    /// Many compressed values are larger than the current dictionaries would make them.
    pub has_outdated: bool,
    /// The share of the store that they would free.
    pub outdated_share: f64,
    /// Many plain values could be compressed.
    pub has_plain: bool,
    /// About the memory that those would free, without the hot ones.
    pub reducible_bytes: u64,
}

/// The sampled values of a family, scaled to the whole store.
#[derive(Default)]
struct Estimate {
    samples: usize,
    plain_bytes: f64,
    /// With the current dictionaries.
    stored_bytes: f64,
    /// The same of the whole store.
    store_bytes: f64,
    /// The families whose dictionaries they have now.
    sources: BTreeSet<u64>,
}

impl Estimate {
    fn ratio(&self) -> f64 {
        self.plain_bytes / self.stored_bytes
    }
}

/// A family as it was when it was last tried.
struct Trial {
    /// Unknown until the next survey.
    ratio: Option<f64>,
    plain_bytes: f64,
    turnover_left: f64,
    turnover: f64,
}

/// What is known of the families of one store.
#[derive(Default)]
pub struct Trainer {
    generation: u64,
    codec: Codec,
    trials: BTreeMap<u64, Trial>,
    /// What is left of [`PAUSED_SURVEYS`].
    pause: u8,
}

impl Trainer {
    /// Samples a store, and tries a new dictionary for at most one family: some 20 ms. `turnover` is the share of the
    /// data that was written since the last call.
    pub fn survey(
        &mut self,
        compressor: &Compressor,
        db: u8,
        turnover: f64,
        samples: &mut dyn Samples,
    ) -> Survey {
        let store = compressor.of(db);
        let mut families = Families::clone(&store.families());
        if std::mem::replace(&mut self.generation, families.generation) != families.generation {
            self.trials.clear();
        }
        let codec = store.codec();
        if std::mem::replace(&mut self.codec, codec) != codec {
            // Another ratio is then no sign of other data.
            self.trials.values_mut().for_each(|trial| trial.ratio = None);
        }
        let (estimates, found) = estimate(&families, store, codec, samples);
        self.trials.retain(|id, trial| {
            trial.turnover_left -= turnover;
            trial.ratio = trial.ratio.or(estimates.get(id).map(Estimate::ratio));
            estimates.contains_key(id)
        });

        let bytes_min = if store.is_forced() { 0.0 } else { FAMILY_BYTES_MIN };
        let due = self.next_due(&families, &estimates, bytes_min);
        self.pause = self.pause.saturating_sub(1);
        let before = families.dictionaries.len();
        families
            .dictionaries
            .retain(|id, _| estimates.get(id).is_some_and(|it| it.plain_bytes > bytes_min / 2.0));
        let mut has_changed = families.dictionaries.len() < before;
        if let Some((id, estimate)) = due {
            let trained = train(compressor, store, &families, id, estimate, samples);
            self.note_trial(id, estimate, trained.is_some());
            has_changed |= trained.is_some();
            families.dictionaries.extend(trained.map(|dictionary| (id, Arc::new(dictionary))));
        }

        store.change_families(|now| (has_changed && now.version == families.version).then_some(families));
        Survey { has_trained: due.is_some(), has_changed, ..found }
    }

    /// The largest family that is worth a trial.
    fn next_due<'e>(
        &self,
        families: &Families,
        estimates: &'e BTreeMap<u64, Estimate>,
        bytes_min: f64,
    ) -> Option<(u64, &'e Estimate)> {
        let exists = |id: &u64| *id == WHOLE_STORE || families.dictionaries.contains_key(id);
        let bytes_of = |id: &u64| estimates[id].stored_bytes;
        let is_paused = self.pause > 0 && self.codec == Codec::Lz4;

        let due = estimates.iter().filter(|(id, it)| {
            let bytes = if families.dictionaries.contains_key(id) { it.plain_bytes } else { it.stored_bytes };
            let is_large =
                bytes >= bytes_min && it.stored_bytes >= it.store_bytes * FAMILY_SHARE_MIN && it.samples > 1;
            let may_split = families.dictionaries.len() + 1 < FAMILIES_MAX
                && it.stored_bytes <= it.sources.iter().map(bytes_of).sum::<f64>() * SPLIT_SHARE_MAX;
            is_large
                && (exists(id) || may_split)
                && self
                    .trials
                    .get(id)
                    .is_none_or(|trial| trial.has_drifted(it) || !is_paused && trial.is_old(it))
        });
        due.max_by_key(|(_, it)| it.stored_bytes as u64).map(|(id, it)| (*id, it))
    }

    fn note_trial(&mut self, id: u64, estimate: &Estimate, is_adopted: bool) {
        self.pause = if is_adopted { 0 } else { PAUSED_SURVEYS };
        if is_adopted {
            // What is left of them may now do better too.
            self.trials.retain(|other, _| !estimate.sources.contains(other) && *other != id);
        }
        let turnover =
            self.trials.get(&id).map_or(TURNOVER_MIN, |last| (2.0 * last.turnover).min(TURNOVER_MAX));
        self.trials.insert(
            id,
            Trial { ratio: None, plain_bytes: estimate.plain_bytes, turnover_left: turnover, turnover },
        );
    }
}

impl Trial {
    fn has_drifted(&self, now: &Estimate) -> bool {
        let tolerance = DRIFT + (now.samples as f64).sqrt().recip();
        self.ratio.is_some_and(|ratio| (now.ratio() / ratio - 1.0).abs() > tolerance)
    }

    fn is_old(&self, now: &Estimate) -> bool {
        self.turnover_left <= 0.0 || now.plain_bytes > 2.0 * self.plain_bytes
    }
}

/// The families that would serve a value if they had a dictionary, and last the one that does.
fn candidates(families: &Families, ids: FamilyIds) -> impl Iterator<Item = u64> {
    let current = families.family_of(ids);
    ids.0.into_iter().take_while(move |id| *id != current).chain([current])
}

/// Every family that is or could be, and what passes would gain.
fn estimate(
    families: &Families,
    store: &StoreCompressor,
    codec: Codec,
    samples: &mut dyn Samples,
) -> (BTreeMap<u64, Estimate>, Survey) {
    let mut estimates: BTreeMap<u64, Estimate> = BTreeMap::new();
    let mut store_bytes = 0.0;
    let (mut values, mut read_bytes, mut held_bytes) = (0, 0, 0);
    let (mut outdated_bytes, mut reducible_bytes) = (0, 0);
    let scale = samples.draw(&mut |sample| {
        values += 1;
        let held = sample.value.held_bytes();
        held_bytes += held;
        if let SampledValue::Sized { least_bytes, .. } = sample.value {
            reducible_bytes += held - least_bytes;
        }
        if let Some((ids, plain)) = sample.read() {
            let stored = sample.value.bytes_with(&plain, codec, families.dictionary_of(ids), store);
            read_bytes += plain.bytes.len();
            store_bytes += stored as f64;
            match sample.value {
                SampledValue::Plain { is_hot: false, .. } => reducible_bytes += held.saturating_sub(stored),
                SampledValue::Compressed(..) => outdated_bytes += held.saturating_sub(stored),
                SampledValue::Plain { is_hot: true, .. } | SampledValue::Sized { .. } => {}
            }
            for id in candidates(families, ids) {
                let estimate = estimates.entry(id).or_default();
                estimate.samples += 1;
                estimate.plain_bytes += plain.summary.memory_bytes as f64;
                estimate.stored_bytes += stored as f64;
                estimate.sources.insert(families.family_of(ids));
            }
        }
        go_on_if(values < SURVEYED_VALUES && read_bytes < SURVEYED_BYTES)
    });
    for estimate in estimates.values_mut() {
        estimate.plain_bytes *= scale;
        estimate.stored_bytes *= scale;
        estimate.store_bytes = store_bytes * scale;
    }
    let is_much = |bytes: usize| bytes as f64 > held_bytes as f64 * GAIN_MIN;
    let found = Survey {
        has_outdated: is_much(outdated_bytes),
        outdated_share: outdated_bytes as f64 / held_bytes.max(1) as f64,
        has_plain: is_much(reducible_bytes),
        reducible_bytes: (reducible_bytes as f64 * scale) as u64,
        ..Survey::default()
    };
    (estimates, found)
}

/// A new dictionary for a family, if it pays on values that it has not seen.
fn train(
    compressor: &Compressor,
    store: &StoreCompressor,
    families: &Families,
    id: u64,
    estimate: &Estimate,
    samples: &mut dyn Samples,
) -> Option<Dictionary> {
    let size =
        (estimate.plain_bytes as usize / DICTIONARY_SHARE).clamp(DICTIONARY_BYTES_MIN, DICTIONARY_BYTES_MAX);
    let wanted_bytes = size * SAMPLES_PER_BYTE;
    compressor.sample_bytes.store(2 * wanted_bytes as u64, Relaxed);
    let (mut values, mut lens, mut tests) = (Vec::with_capacity(wanted_bytes + size), Vec::new(), Vec::new());
    samples.draw(&mut |sample| {
        if let Some((ids, plain)) =
            sample.read().filter(|(ids, _)| candidates(families, *ids).any(|it| it == id))
        {
            // The rest of a long value finds its matches in itself.
            let head = &plain.bytes[..plain.bytes.len().min(size / 4)];
            if (lens.len() + tests.len()).is_multiple_of(HELD_OUT) {
                tests.push((head.to_vec(), families.dictionary_of(ids)));
            } else {
                values.extend_from_slice(head);
                lens.push(head.len());
            }
        }
        go_on_if(values.len() < wanted_bytes)
    });

    let codec = store.codec();
    let compressed_len = |value: &[u8], dictionary: Option<&Dictionary>| {
        let mut out = Vec::new();
        codec.compress(value, dictionary, &mut out);
        out.len() as f64
    };
    let pays = |new: &Dictionary| {
        let before: f64 = tests.iter().map(|(value, old)| compressed_len(value, old.map(Arc::as_ref))).sum();
        let gain =
            1.0 - tests.iter().map(|(value, _)| compressed_len(value, Some(new))).sum::<f64>() / before;
        let cost = new
            .memory_bytes()
            .saturating_sub(families.dictionaries.get(&id).map_or(0, |old| old.memory_bytes()));
        let saved_bytes = gain * estimate.stored_bytes - cost as f64;
        gain >= GAIN_MIN && saved_bytes > STORE_GAIN_MIN * estimate.store_bytes
            || store.is_forced() && gain > 0.0
    };
    let trained = (lens.len() >= SAMPLES_MIN)
        .then(|| Dictionary::train(&values, &lens, size, &compressor.dictionaries));
    let trained = trained.flatten().filter(pays);
    drop((values, tests));
    compressor.sample_bytes.store(0, Relaxed);
    trained
}

fn go_on_if(condition: bool) -> ControlFlow<()> {
    if condition { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

impl Sample {
    fn read(&self) -> Option<(FamilyIds, Plain<'_>)> {
        let plain = match &self.value {
            SampledValue::Plain { value, .. } => Plain { bytes: (&*value.bytes).into(), ..*value },
            SampledValue::Compressed(stored, dictionary) => Frame(stored).decompressed(dictionary.as_deref()),
            SampledValue::Sized { .. } => return None,
        };
        Some((FamilyIds::of(&self.key, &plain), plain))
    }
}

impl SampledValue {
    fn held_bytes(&self) -> usize {
        match self {
            SampledValue::Plain { value, .. } => value.summary.memory_bytes,
            SampledValue::Compressed(stored, _) => stored.len(),
            SampledValue::Sized { held_bytes, .. } => *held_bytes,
        }
    }

    /// What it would take if it were written now.
    fn bytes_with(
        &self,
        plain: &Plain<'_>,
        codec: Codec,
        dictionary: Option<&Arc<Dictionary>>,
        store: &StoreCompressor,
    ) -> usize {
        if matches!(self, SampledValue::Compressed(stored, own) if own.as_ref() == dictionary && Frame(stored).codec() == codec)
        {
            return self.held_bytes();
        }
        let len = plain.compressed(codec, dictionary.map(Arc::as_ref)).len();
        if plain.is_worth(len) || store.is_forced() { len } else { plain.summary.memory_bytes }
    }
}
