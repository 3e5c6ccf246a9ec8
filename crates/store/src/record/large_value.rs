//! The value of a large record.

use std::sync::Arc;
use stdx::heap::Buffer;

/// A shorter string is copied to a reply in less time than a system call of its own takes.
pub(super) const SHARED_BYTES_MIN: usize = 32 * 1024;

/// What a large record holds. A packed collection may be in `Bytes`.
#[derive(Debug)]
pub(crate) enum LargeValue<O> {
    Bytes(Buffer),
    /// A string that a reply may refer to. A change copies it first if one does.
    Shared(Arc<Buffer>),
    Object(O),
}

impl<O> LargeValue<O> {
    pub(crate) fn of_string(bytes: &[u8]) -> LargeValue<O> {
        let buffer = Buffer::of(bytes);
        if bytes.len() < SHARED_BYTES_MIN {
            LargeValue::Bytes(buffer)
        } else {
            LargeValue::Shared(buffer.into())
        }
    }

    #[inline]
    pub(super) fn buffer(&self) -> Option<&Buffer> {
        match self {
            LargeValue::Bytes(bytes) => Some(bytes),
            LargeValue::Shared(bytes) => Some(bytes),
            LargeValue::Object(_) => None,
        }
    }

    pub(super) fn buffer_mut(&mut self) -> Option<&mut Buffer> {
        match self {
            LargeValue::Bytes(bytes) => Some(bytes),
            LargeValue::Shared(bytes) => Some(Arc::make_mut(bytes)),
            LargeValue::Object(_) => None,
        }
    }
}
