//! Bank transfers: money moves between accounts, and every read of all accounts must find the same total.
//!
//! A missing account holds 0 and balances may be negative, so the total is 0 and needs no setup. A transfer
//! under `WATCH` writes balances that the client has computed, so a lost update changes the total too.

use crate::operation::{Form, Outcome, line, number, writes};
use crate::{Anomaly, CommandLine, Operation, Violation};
use protocol::Value;
use stdx::Random;

/// Operations on one group of accounts.
pub(crate) const OPERATIONS_MAX: usize = 200;
const AMOUNT_MAX: u64 = 1_000;
/// Transfers that a witness shows.
const SHOWN_MAX: usize = 8;

pub(crate) fn generate(accounts: &[String], random: &mut Random) -> Operation {
    let count = accounts.len() as u64;
    let from = random.below(count);
    let to = (from + 1 + random.below(count - 1)) % count;
    let (from, to) = (&accounts[from as usize], &accounts[to as usize]);
    let mget = || vec![[&line("MGET"), accounts].concat()];
    match random.below(10) {
        0 | 1 => Operation::new(Form::Plain, mget()),
        2 => Operation::atomic(random, mget()),
        3 => Operation::atomic(random, read_each(accounts)),
        4 | 5 => Operation::new(Form::Watch { reads: 2 }, read_each(&[from.clone(), to.clone()])),
        _ => {
            let amount = 1 + random.below(AMOUNT_MAX);
            let transfer = [format!("DECRBY {from} {amount}"), format!("INCRBY {to} {amount}")];
            Operation::atomic(random, transfer.map(|text| line(&text)).to_vec())
        }
    }
}

pub(crate) fn read_each(accounts: &[String]) -> Vec<CommandLine> {
    accounts.iter().map(|account| line(&format!("GET {account}"))).collect()
}

/// Adds the writes to a transfer that has watched and read both accounts.
pub(crate) fn complete_transfer(operation: &mut Operation, random: &mut Random) {
    let amount = 1 + random.below(AMOUNT_MAX) as i64;
    // The checker reports a reply that is not a balance.
    let [from, to] = [(0, -amount), (1, amount)].map(|(index, change)| {
        let balance = balance(&operation.replies[index]).unwrap_or(0);
        format!("{} {}", operation.commands[index][1], balance + change)
    });
    match random.chance(0.5) {
        true => operation.commands.push(line(&format!("MSET {from} {to}"))),
        false => operation.commands.extend([line(&format!("SET {from}")), line(&format!("SET {to}"))]),
    }
}

/// The first read whose total is not 0, and replies that no such command gets.
pub(crate) fn check(history: &[Operation]) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut last_good: Option<&Operation> = None;
    for operation in history.iter().filter(|operation| operation.is_acknowledged()) {
        let replies = operation.replies.iter().flat_map(|reply| match reply {
            Value::Array(balances) => balances.as_slice(),
            one => std::slice::from_ref(one),
        });
        let total: Option<i64> = replies.map(balance).sum();
        match total.filter(|_| operation.outcome == Outcome::Committed) {
            None => violations.push(Violation::new(Anomaly::UnexpectedReply, "not a balance", &[operation])),
            Some(_) if operation.commands.iter().any(writes) => {}
            Some(0) => last_good = Some(operation),
            Some(total) => {
                violations.push(wrong_total(history, last_good, operation, total));
                break;
            }
        }
    }
    violations
}

/// Shows the read, and the transfers that may have taken effect since the last read that added up.
fn wrong_total(
    history: &[Operation],
    last_good: Option<&Operation>,
    read: &Operation,
    total: i64,
) -> Violation {
    let is_suspect = |transfer: &&Operation| {
        transfer.commands.iter().any(writes)
            && transfer.begun <= read.ended
            && last_good.is_none_or(|good| transfer.ended >= good.begun || transfer.is_write_in_doubt())
    };
    let mut suspects: Vec<&Operation> = history.iter().filter(is_suspect).collect();
    // A transfer of exactly the missing amount is the likeliest cause.
    let amount = total.abs().to_string();
    suspects.sort_by_key(|transfer| (transfer.commands[0].last() == Some(&amount), !transfer.is_refused()));
    let mut shown = suspects.split_off(suspects.len().saturating_sub(SHOWN_MAX));
    shown.extend(last_good);
    shown.sort_by_key(|operation| operation.begun);
    shown.push(read);
    Violation::new(Anomaly::WrongTotal, &format!("the last read below adds up to {total}, not 0"), &shown)
}

/// What a reply adds to a total.
fn balance(reply: &Value) -> Option<i64> {
    match reply {
        Value::Null | Value::Simple(_) => Some(0),
        other => number(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::handmade::history;

    fn anomalies(operations: &[&str]) -> Vec<Anomaly> {
        check(&history(operations)).iter().map(|violation| violation.anomaly).collect()
    }

    #[test]
    fn a_read_sees_all_of_a_transfer_or_none() {
        let transfer = "1 ? DECRBY a 5; INCRBY b 5";
        assert_eq!(
            anomalies(&[transfer, "2 3 MGET a b -> [nil nil]", "4 5 GET a -> -ERR"]),
            [Anomaly::UnexpectedReply]
        );
        assert_eq!(anomalies(&[transfer, "2 3 MGET a b -> [nil nil]"]), []);
        assert_eq!(anomalies(&[transfer, "2 3 MGET a b -> [nil 5]"]), [Anomaly::WrongTotal]);
        assert_eq!(anomalies(&[transfer, "2 3 GET a -> :-5; GET b -> 5"]), []);
        assert_eq!(anomalies(&[transfer, "2 3 GET a -> :-5; GET b -> nil"]), [Anomaly::WrongTotal]);
    }
}
