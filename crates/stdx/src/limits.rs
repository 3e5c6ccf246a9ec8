//! Named maxima that more than one crate has to agree on.

/// Capacity that an empty partition or connection queue keeps, so bursts do not stay in `maxmemory`.
pub const QUEUE_KEPT_MAX: usize = 256;
/// Databases that clients can select by default, as in Redis; all that there are below feature level 5.
pub const DATABASES_DEFAULT: u16 = 16;
/// Databases that every node can hold, whatever its clients can select: any `u8` names one.
pub const DATABASES_MAX: u16 = 256;
/// Longest key or string value, as Redis's `proto-max-bulk-len` default (512 MiB).
pub const BULK_BYTES_MAX: usize = 512 * 1024 * 1024;
/// Most value bytes that one command may copy to other keys or take out of one; a script or transaction makes
/// no further changes after this many bytes. With one command's arguments on top, a record then fits a frame
/// between nodes and in the log, whose lengths have four bytes.
pub const COPIED_BYTES_MAX: usize = 1024 * 1024 * 1024;
/// Most arguments of one command, as Redis's; `client-query-buffer-limit` is reached long before.
pub const ARGUMENTS_MAX: usize = i32::MAX as usize;
/// Longest inline command, as Redis's `PROTO_INLINE_MAX_SIZE` (64 KiB).
pub const INLINE_BYTES_MAX: usize = 64 * 1024;
/// Most partitions of a cluster: one slot each.
pub const PARTITIONS_MAX: u16 = 16_384;
/// Most nodes of a cluster that the map, the ring and the links are built for.
pub const NODES_MAX: usize = 1_000;
