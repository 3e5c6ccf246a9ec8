//! Events that name the fields of a hash: Redis's subkey notifications.

use super::{Event, Events};
use effect::Effect;

/// The fields that an effect on a hash names.
pub(super) fn changed_by(effect: &Effect<'_>) -> Vec<Vec<u8>> {
    match effect {
        Effect::PutElements { elements, .. } => elements.pairs().map(|(field, _)| field.to_vec()).collect(),
        Effect::DropElements { elements: fields, .. } | Effect::ExpireFields { fields, .. } => {
            fields.iter().map(<[u8]>::to_vec).collect()
        }
        _ => Vec::new(),
    }
}

/// Visits the messages that name the fields of an event, as channel and message.
pub(super) fn messages(event: &Event, wanted: Events, visit: &mut dyn FnMut(&[u8], &[u8])) {
    if event.fields.is_empty() || !wanted.has_any(Events::FIELD_CHANNELS) {
        return;
    }
    let name = event.name.as_bytes();
    let key = &event.key[..];
    let channel = |kind: &str, rest: &[u8]| [format!("__{kind}@{}__:", event.db).as_bytes(), rest].concat();
    let counted = |bytes: &[u8]| [format!("{}:", bytes.len()).as_bytes(), bytes].concat();
    let list = event.fields.iter().map(|field| counted(field)).collect::<Vec<_>>().join(&b',');
    if wanted.has_any(Events::SUBKEYSPACE) {
        visit(&channel("subkeyspace", key), &[name, &list].join(&b'|'));
    }
    if wanted.has_any(Events::SUBKEYEVENT) {
        visit(&channel("subkeyevent", name), &[&counted(key)[..], &list].join(&b'|'));
    }
    // A newline in the key would make the channel ambiguous.
    if wanted.has_any(Events::SUBKEYSPACE_ITEM) && !key.contains(&b'\n') {
        for field in &event.fields {
            visit(&channel("subkeyspaceitem", &[key, field].join(&b'\n')), name);
        }
    }
    if wanted.has_any(Events::SUBKEYSPACE_EVENT) {
        visit(&channel("subkeyspaceevent", &[name, key].join(&b'|')), &list);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_channel_has_the_format_of_redis() {
        let published = |letters, key: &[u8]| {
            let (mut events, mut all) = (Vec::new(), Vec::new());
            Event::fields_expired(2, key, &[b"a".to_vec(), b"bb".to_vec()], true, &mut events);
            for event in events {
                event.messages(Events::parse(letters).expect("letters"), &mut |channel, message| {
                    all.push(String::from_utf8_lossy(&[channel, message].join(&b' ')).into_owned());
                });
            }
            all
        };
        assert_eq!(published("AS", b"h"), ["__subkeyspace@2__:h hexpired|1:a,2:bb"]);
        assert_eq!(published("AT", b"h|x"), ["__subkeyevent@2__:hexpired 3:h|x|1:a,2:bb"]);
        assert_eq!(
            published("AI", b"h"),
            ["__subkeyspaceitem@2__:h\na hexpired", "__subkeyspaceitem@2__:h\nbb hexpired"]
        );
        assert_eq!(published("AV", b"h"), ["__subkeyspaceevent@2__:hexpired|h 1:a,2:bb"]);
        assert!(published("AI", b"h\n").is_empty() && published("gSTIV", b"h").is_empty());
    }
}
