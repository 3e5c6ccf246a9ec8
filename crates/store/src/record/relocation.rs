//! Moving a record out of sparse memory.

use super::{LargeValue, PACKED_BYTES_MAX, Payload, Record};
use crate::defrag::Mover;
use std::sync::Arc;
use stdx::heap::Buffer;

impl<O: Payload> Record<O> {
    /// Relocates it with its value. If it has a new address, returns the original, in which the key and
    /// a short value can still be read.
    pub(crate) fn relocate(&mut self, mover: &mut Mover) -> Option<Record<O>> {
        let Some(large) = self.as_large() else {
            let moves = mover.takes(self.should_move(), self.bytes());
            return moves.then(|| self.rebuild(self.copy_packed()));
        };
        let is_sparse = mover.is_sparse(Some(large)) || mover.is_sparse(self.key().first());
        let mut original = None;
        if mover.takes(is_sparse, size_of_val(large) + self.key().len()) {
            let value = match &mut self.as_large_mut()?.value {
                LargeValue::Bytes(bytes) if bytes.len() <= PACKED_BYTES_MAX => {
                    LargeValue::Bytes(bytes.clone())
                }
                value => std::mem::replace(value, LargeValue::Bytes(Buffer::default())),
            };
            let new = Record::large(self.key(), self.encoding(), value, self.expire_at(), self.access());
            original = Some(self.rebuild(new));
        }
        match &mut self.as_large_mut()?.value {
            LargeValue::Bytes(bytes) => mover.buffer(bytes),
            // One that is being sent is left to the next pass.
            LargeValue::Shared(bytes) => Arc::get_mut(bytes).into_iter().for_each(|it| mover.buffer(it)),
            LargeValue::Object(object) => object.relocate(mover),
        }
        original
    }
}
