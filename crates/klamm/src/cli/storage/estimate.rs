//! `klamm storage cost --cluster`: prints the monthly cost estimate of a running cluster.

use klamm_node::storage::estimate_cost;
use serde_json::json;

use crate::cli::{
    CliError, ConnectionArgs,
    listing::{OutputArgs, OutputFormat, OutputTable, print, print_json},
    say::print_stderr,
};

/// Runs `klamm storage cost --cluster`.
pub(super) async fn run(remote: &ConnectionArgs, list: &OutputArgs) -> Result<(), CliError> {
    let estimate = estimate_cost(&remote.client().await?).await?;
    for warning in &estimate.warnings {
        print_stderr(format_args!("warning: the estimate is incomplete: {warning}"));
    }
    if list.output == OutputFormat::Json {
        return print_json(&json!(estimate));
    }
    if estimate.items.is_empty() {
        return print(
            "nothing to estimate: the cluster has no object store, and no brokers in different racks\n",
        );
    }
    let mut table = OutputTable::new(&["item", "basis", "quantity", "unit", "price", "dollars a month"]);
    for item in &estimate.items {
        table.push(vec![
            json!(item.item),
            json!(item.basis),
            json!(format!("{:>11.3}", item.quantity)),
            json!(item.unit),
            json!(item.price),
            json!(format!("{:>15.2}", item.monthly_dollars)),
        ]);
    }
    table.print(list)?;
    print(&format!(
        "\n${:.2} in 30 days, at the rates of the last {} s and the prices in klamm.price.*\n",
        estimate.monthly_dollars,
        estimate.window_ms / 1000
    ))
}
