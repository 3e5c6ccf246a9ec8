/* A Valgrind tool that gives each worker an unbounded cache, and counts for every line the writes that take
 * it away from another worker. A worker is a thread that has called Worker::tick; what it does inside that
 * function and in Standby::stand_in is periodic work, and is left out.
 *
 * The monitor command "lines" prints "WRITES WORKERS PLACE" for each such line, and starts a new count. */

#include "pub_tool_basics.h"
#include "pub_tool_tooliface.h"
#include "pub_tool_clreq.h"
#include "pub_tool_debuginfo.h"
#include "pub_tool_gdbserver.h"
#include "pub_tool_hashtable.h"
#include "pub_tool_libcassert.h"
#include "pub_tool_libcbase.h"
#include "pub_tool_machine.h"
#include "pub_tool_mallocfree.h"
#include "pub_tool_options.h"
#include "pub_tool_stacktrace.h"
#include "pub_tool_threadstate.h"

enum { LINE_BITS = 6, THREADS_MAX = 512, FRAMES = 10 };

typedef struct Line {
    struct Line *next;
    UWord number;
    UInt users, holders; /* workers, as bits */
    UInt writes;
    Addr frames[FRAMES];       /* of the last write that was counted */
    Addr other_frames[FRAMES]; /* of the last read that fetched the line after such a write */
} Line;

typedef struct {
    UInt bit;     /* 0 unless it is a worker */
    Addr tick_sp; /* 0 outside periodic work */
    Addr stack_start, stack_bytes;
} Thread;

static Thread threads[THREADS_MAX], *running = threads;
static UInt workers;
static VgHashTable *lines;

/* Accesses in this range need no call: the worker's stack, or everything while nothing is counted. */
static Addr ignored_start, ignored_bytes = ~0ul;

static void choose_ignored(void) {
    ignored_start = running->stack_start;
    ignored_bytes = running->bit && !running->tick_sp ? running->stack_bytes : ~0ul;
}

static void switch_to(ThreadId id, ULong blocks) {
    tl_assert(id < THREADS_MAX);
    running = &threads[id];
    choose_ignored();
}

static void enter_tick(Addr sp) {
    if (!running->bit) {
        running->bit = 1u << workers++;
        running->stack_bytes = VG_(thread_get_stack_size)(running - threads);
        running->stack_start = VG_(thread_get_stack_max)(running - threads) - running->stack_bytes;
    }
    running->tick_sp = sp;
    choose_ignored();
}

static Bool is_on_own_stack(Addr address) { return address - running->stack_start < running->stack_bytes; }

static void leave_function(Addr sp) {
    if (sp >= running->tick_sp && is_on_own_stack(sp)) running->tick_sp = 0;
    choose_ignored();
}

static void touch(Addr address, UWord bytes, UWord is_write) {
    if (!running->bit || running->tick_sp || is_on_own_stack(address)) return;
    for (UWord number = address >> LINE_BITS; number <= (address + bytes - 1) >> LINE_BITS; number++) {
        Line *line = VG_(HT_lookup)(lines, number);
        if (!line) {
            line = VG_(calloc)("line", 1, sizeof *line);
            line->number = number;
            VG_(HT_add_node)(lines, line);
        }
        if (is_write && line->holders & ~running->bit) {
            line->writes++;
            line->holders = 0;
            VG_(get_StackTrace)(running - threads, line->frames, FRAMES, NULL, NULL, 0);
        } else if (line->writes && !(line->holders & running->bit)) {
            VG_(get_StackTrace)(running - threads, line->other_frames, FRAMES, NULL, NULL, 0);
        }
        line->holders |= running->bit;
        line->users |= running->bit;
    }
}

static void call(IRSB *out, void *function, IRExpr **arguments, IRExpr *guard) {
    IRDirty *dirty = unsafeIRDirty_0_N(0, "lines", VG_(fnptr_to_fnentry)(function), arguments);
    if (guard) dirty->guard = guard;
    addStmtToIRSB(out, IRStmt_Dirty(dirty));
}

static IRExpr *evaluate(IRSB *out, IRExpr *expression) {
    IRTemp result = newIRTemp(out->tyenv, typeOfIRExpr(out->tyenv, expression));
    addStmtToIRSB(out, IRStmt_WrTmp(result, expression));
    return IRExpr_RdTmp(result);
}

static IRExpr *load(IRSB *out, Addr *variable) {
    return evaluate(out, IRExpr_Load(Iend_LE, Ity_I64, mkIRExpr_HWord((HWord)variable)));
}

static void call_with_sp(IRSB *out, void *function, const VexGuestLayout *layout) {
    call(out, function, mkIRExprVec_1(evaluate(out, IRExpr_Get(layout->offset_SP, Ity_I64))), NULL);
}

static void watch(IRSB *out, IRExpr *address, IRExpr *data, Bool is_write, IRExpr *guard) {
    if (!guard) {
        IRExpr *offset = evaluate(out, IRExpr_Binop(Iop_Sub64, address, load(out, &ignored_start)));
        guard = evaluate(out, IRExpr_Binop(Iop_CmpLE64U, load(out, &ignored_bytes), offset));
    }
    IRExpr *bytes = mkIRExpr_HWord(sizeofIRType(typeOfIRExpr(out->tyenv, data)));
    call(out, touch, mkIRExprVec_3(address, bytes, mkIRExpr_HWord(is_write)), guard);
}

static Bool is_tick(Addr address) {
    const HChar *name;
    return VG_(get_fnname_if_entry)(VG_(current_DiEpoch)(), address, &name) &&
           (!VG_(strcmp)(name, "node::worker::Worker::tick") ||
            !VG_(strcmp)(name, "<node::worker::Worker>::tick") ||
            !VG_(strcmp)(name, "net::io::standby::Standby::stand_in") ||
            !VG_(strcmp)(name, "<net::io::standby::Standby>::stand_in"));
}

static IRSB *instrument(VgCallbackClosure *closure, IRSB *in, const VexGuestLayout *layout,
                        const VexGuestExtents *extents, const VexArchInfo *arch, IRType guest, IRType host) {
    IRSB *out = deepCopyIRSBExceptStmts(in);
    for (Int at = 0; at < in->stmts_used; at++) {
        IRStmt *it = in->stmts[at];
        addStmtToIRSB(out, it);
        if (it->tag == Ist_IMark && it->Ist.IMark.addr == closure->nraddr && is_tick(closure->nraddr))
            call_with_sp(out, enter_tick, layout);
        else if (it->tag == Ist_WrTmp && it->Ist.WrTmp.data->tag == Iex_Load)
            watch(out, it->Ist.WrTmp.data->Iex.Load.addr, it->Ist.WrTmp.data, False, NULL);
        else if (it->tag == Ist_Store)
            watch(out, it->Ist.Store.addr, it->Ist.Store.data, True, NULL);
        else if (it->tag == Ist_StoreG)
            watch(out, it->Ist.StoreG.details->addr, it->Ist.StoreG.details->data, True,
                  it->Ist.StoreG.details->guard);
        else if (it->tag == Ist_CAS)
            watch(out, it->Ist.CAS.details->addr, it->Ist.CAS.details->dataLo, True, NULL);
        else if (it->tag == Ist_LLSC && it->Ist.LLSC.storedata)
            watch(out, it->Ist.LLSC.addr, it->Ist.LLSC.storedata, True, NULL);
    }
    if (in->jumpkind == Ijk_Ret) call_with_sp(out, leave_function, layout);
    return out;
}

static void print_frames(const Addr *frames) {
    const HChar *name;
    for (Int at = 0; at < FRAMES; at++)
        if (VG_(get_fnname)(VG_(current_DiEpoch)(), frames[at], &name)) VG_(gdb_printf)("%s; ", name);
}

static Bool answer(ThreadId id, UWord *request, UWord *result) {
    if (request[0] != VG_USERREQ__GDB_MONITOR_COMMAND || VG_(strcmp)((HChar *)request[1], "lines"))
        return False;
    VG_(HT_ResetIter)(lines);
    for (Line *line; (line = VG_(HT_Next)(lines));) {
        /* A single write is memory that changes its owner. */
        if (line->writes < 2) continue;
        VG_(gdb_printf)("%u %d ", line->writes, __builtin_popcount(line->users));
        print_frames(line->frames);
        VG_(gdb_printf)("and read in ");
        print_frames(line->other_frames);
        VG_(gdb_printf)("\n");
    }
    VG_(gdb_printf)("0 %u workers\n", workers);
    VG_(HT_destruct)(lines, VG_(free));
    lines = VG_(HT_construct)("lines");
    *result = 1;
    return True;
}

static void start(void) {
    /* So that every function starts a block. */
    VG_(clo_vex_control).guest_chase = False;
    lines = VG_(HT_construct)("lines");
}

static void finish(Int status) {}

static void describe(void) {
    VG_(details_name)("lines");
    VG_(details_description)("counts writes to shared cache lines");
    VG_(details_copyright_author)("Part of HyperCache's tests.");
    VG_(details_bug_reports_to)("HyperCache");
    VG_(basic_tool_funcs)(start, instrument, finish);
    VG_(needs_client_requests)(answer);
    VG_(track_start_client_code)(switch_to);
}

VG_DETERMINE_INTERFACE_VERSION(describe)
