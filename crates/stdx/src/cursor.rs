//! The position of a partition snapshot that is taken piece by piece.

/// Up to where keys have been copied, and how much of a large value before that place.
///
/// The snapshot's walk defines the places; a caller only keeps the cursor between pieces and passes it back.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Cursor {
    /// The first place that nothing has been copied of.
    pub place: u64,
    /// The large value that is being copied, if one is.
    pub part: Option<Part>,
}

/// A large value of which only a part has been copied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Part {
    /// Its database.
    pub db: u8,
    /// Hash of its key.
    pub hash: u64,
    /// Where the next part begins, in terms of its type; zeros at first.
    pub from: (u64, u64),
    /// Instead, the id under which the store keeps that.
    pub sent: Option<u64>,
}

impl Cursor {
    /// Everything from this place on is still to be copied.
    pub fn at(place: u64) -> Cursor {
        Cursor { place, part: None }
    }
}
