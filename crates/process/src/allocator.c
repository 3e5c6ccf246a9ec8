// mimalloc, and one question that needs its internals.
//
// Its own `mi_unsafe_heap_page_is_under_utilized` passes over the pages that no thread owns, and a page that
// was full once is usually among those.

// Free blocks are often out of the cache, and each holds the address of the next. So that one is fetched ahead.
#define _DEFAULT_SOURCE
#include "mimalloc.h"
#include "mimalloc/internal.h"

static inline mi_block_t* prefetched(mi_block_t* block) {
  __builtin_prefetch(block, 1);
  return block;
}
#define mi_block_decode(page, block, link, valid) prefetched(mi_block_decode(page, block, link, valid))

#include "static.c"

// Whether more than an eighth of the page around the address is free, and this thread does not allocate from
// that page next. The owner may change the counts meanwhile, which only makes the answer stale.
bool hypercache_is_in_sparse_page(const void* address) {
  const mi_page_t* page = _mi_safe_ptr_page(address);
  if (page == NULL) return true;
  const size_t used = mi_page_used(page);
  const size_t capacity = __atomic_load_n(&page->capacity, __ATOMIC_RELAXED);
  if (used * 8 >= capacity * 7) return false;
  return mi_page_thread_id(page) != _mi_thread_id() || page->prev != NULL;
}
