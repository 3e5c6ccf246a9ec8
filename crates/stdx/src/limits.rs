//! Named maxima that more than one crate has to agree on.

/// Places that a queue of a partition or of a connection keeps once it is empty: what a burst has taken would count against `maxmemory` for ever.
pub const QUEUE_KEPT_MAX: usize = 256;
/// Databases of a server, as in Redis's default configuration.
pub const DATABASES: u8 = 16;
/// Longest key or string value, as Redis's `proto-max-bulk-len` default (512 MiB).
pub const BULK_BYTES_MAX: usize = 512 * 1024 * 1024;
/// Most bytes of values that one command may give to other keys, or take out of one; and after so many bytes of changes, a
/// script or a transaction makes no others. With what the arguments of one command can add, a record then fits a frame
/// between nodes and one in the log, whose lengths have four bytes.
pub const COPIED_BYTES_MAX: usize = 1024 * 1024 * 1024;
/// Most arguments of one command, as Redis's (1024 * 1024).
pub const ARGUMENTS_MAX: usize = 1024 * 1024;
/// Longest inline command, as Redis's `PROTO_INLINE_MAX_SIZE` (64 KiB).
pub const INLINE_BYTES_MAX: usize = 64 * 1024;
/// Most partitions of a cluster: one slot each.
pub const PARTITIONS_MAX: u16 = 16_384;
/// Most nodes of a cluster that the map, the ring and the links are built for.
pub const NODES_MAX: usize = 1_000;
