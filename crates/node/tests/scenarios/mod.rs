//! What a cluster promises, one file per promise. Names say which of the design's cluster rules they cover.

mod across;
mod any_node;
mod blocking;
mod chaos;
mod clients;
mod commit;
mod coordinator;
mod detours;
mod events;
mod filters;
mod functions;
mod leases;
mod limits;
mod monitor;
mod near_cache;
mod order;
mod outside;
mod quorum;
mod redirect;
mod resync;
mod script_users;
mod scripts;
mod top_keys;
mod tracking;
mod transactions;
mod users;
