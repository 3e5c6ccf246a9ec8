//! The step that fills a store with made-up orders, and shows how far they shrink.

use super::nodes::Node;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use stdx::Random;

const STORE: &str = "/api/stores/orders";
const ORDERS: u64 = 4_000;
const BATCH_ORDERS: u64 = 200;
/// Without a dictionary they shrink by less than this.
const RATIO_MIN: f64 = 3.0;

/// Creates the store, and writes the orders through this node.
pub(super) fn write(node: &Node) -> Result<()> {
    post(node, "/api/stores", &json!({"name": "orders", "compression": "always"}))?;
    let mut link = node.connect()?;
    link.ask(&["SELECT", "orders"])?;
    for batch in 0..ORDERS / BATCH_ORDERS {
        let numbers = batch * BATCH_ORDERS..(batch + 1) * BATCH_ORDERS;
        let pairs = numbers.flat_map(|number| [format!("order:{number}"), order(number)]);
        let write: Vec<String> = std::iter::once("MSET".to_owned()).chain(pairs).collect();
        link.ask(&write)?;
    }
    Ok(())
}

/// Their sizes; fails until the nodes have trained their dictionaries.
pub(super) fn sizes(node: &Node) -> Result<String> {
    let store = node.client().get(STORE).map_err(anyhow::Error::msg)?.json();
    let megabytes =
        |name: &str| store["stats"][name].as_f64().map(|bytes| bytes / 1e6).context("no statistics");
    let (plain, stored) = (megabytes("plain_memory")?, megabytes("total_memory")?);
    let sizes = format!("{plain:.1} MB of JSON take {stored:.1} MB");
    ensure!(plain >= RATIO_MIN * stored, "{sizes}");
    let mut link = node.connect()?;
    link.ask(&["SELECT", "orders"])?;
    let read = link.ask_text(&["GET", "order:7"])?;
    ensure!(read == order(7), "an order reads as {read:?}");
    Ok(sizes)
}

fn post(node: &Node, path: &str, body: &Value) -> Result<()> {
    let answer = node.client().post(path, body).map_err(anyhow::Error::msg)?;
    ensure!(answer.is_success(), "POST {path} on {}: {}", node.name, answer.complaint());
    Ok(())
}

fn order(number: u64) -> String {
    const PRODUCTS: [&str; 4] =
        ["Espresso beans, 1 kg", "Ceramic pour-over filter", "Burr grinder", "Milk jug, steel"];
    const STATES: [&str; 3] = ["awaiting_payment", "being_packed", "handed_to_carrier"];
    let mut random = Random::seeded(number);
    let mut draw = |below: usize| random.below(below as u64) as usize;
    let mut item = || json!({"product": PRODUCTS[draw(PRODUCTS.len())], "quantity": 1 + draw(3), "price_in_cents": 500 + draw(9_000)});
    let items = [item(), item(), item()];
    json!({
        "id": number, "customer_id": draw(100_000), "state": STATES[draw(STATES.len())], "currency": "EUR", "items": items,
        "delivery": {"method": "standard_parcel", "country": "DE", "postcode": 10_000 + draw(89_999), "needs_signature": false},
        "links": {"self": format!("https://shop.example/api/orders/{number}")},
    })
    .to_string()
}
