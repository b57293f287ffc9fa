//! Two buyers race for the last unit, and the market is killed. Its ledger must show one sale, and
//! a wish list must then yield one notification.

use anyhow::{Context as _, Result};
use cli_base::counted::counted;
use cli_base::process::READY;

use crate::parts::Tour;
use crate::ports::Port;
use crate::process::Process;
use crate::shell::Shell;

const RESTOCK_PRICE: u32 = 45;
const LAST_PRICE: u32 = 99;

pub(super) async fn run(Tour { shell, report, plants_fault }: Tour<'_>) -> Result<()> {
    let ports = [Port::reserve()?, Port::reserve()?, Port::reserve()?, Port::reserve()?];
    let [market, seller, ann, bob] = ports.each_ref().map(Port::address);
    let endpoint = format!("--endpoint {market}");
    let seller = format!("market seller {endpoint} --listen {seller}");
    let [ann, bob] = [ann, bob].map(|buyer| format!("market buyer {endpoint} --listen {buyer}"));
    let serve = format!("market serve --listen {market} --web off");

    let server = start(shell, &serve).await?;
    shell.run(&format!("{seller} register")).await?;
    let stock = if plants_fault { 2 } else { 1 };
    let sell = format!("{seller} sell --name Compass --price 50 --quantity {stock}");
    let listed = shell.run(&sell).await?;
    let (_, item) = listed.trim().rsplit_once(' ').context("the item has no id")?;
    if plants_fault {
        report.planted("stocked a second unit.");
    }
    let buy = async |buyer: &str| shell.output(&format!("{buyer} buy {item}")).await?.answer();
    let ((ann_won, _), (bob_won, _)) = tokio::try_join!(buy(&ann), buy(&bob))?;
    let (winners, name, loser) = match (ann_won, bob_won) {
        (true, false) => ("Ann", "Bob", &bob),
        (false, true) => ("Bob", "Ann", &ann),
        (true, true) => ("Both", "Ann", &ann),
        (false, false) => ("Neither", "Ann", &ann),
    };
    report.step(format!("Ann and Bob ordered the last compass at once. {winners} got it."));

    shell.run(&format!("{loser} wish {item}")).await?;
    shell.kill(server);
    let _server = start(shell, &serve).await?;
    report.step(format!("{name} put it on a wish list. Killed the market, and restarted it."));

    let mut listener = shell.start(&format!("{loser} listen"))?;
    shell.run(&format!("{seller} update {item} --price {RESTOCK_PRICE} --quantity 5")).await?;
    report.step("The seller restocked the compass.");
    let restocked = format!("Price: ${RESTOCK_PRICE},");
    listener.wait_for(&restocked).await?;
    // Notifications arrive in order, so a duplicate would precede that of one more update.
    shell.run(&format!("{seller} update {item} --price {LAST_PRICE} --quantity 5")).await?;
    listener.wait_for(&format!("Price: ${LAST_PRICE},")).await?;
    let notifications = listener.lines().iter().filter(|line| line.contains(&restocked)).count();

    let ledger = shell.run(&format!("market log {endpoint}")).await?;
    let sales = ledger.lines().filter(|line| line.contains(" sold ")).count();
    let (is_consistent, _) = shell.output(&format!("market audit {endpoint}")).await?.answer()?;
    let audit = if is_consistent { "passes" } else { "fails" };
    report.check(
        sales == 1 && ann_won != bob_won && is_consistent,
        format!("the ledger has {}, and its audit {audit}", counted(sales as u64, "sale")),
    );
    let finding =
        format!("{name} got {} of the restocking", counted(notifications as u64, "notification"));
    report.check(notifications == 1, finding);
    Ok(())
}

async fn start(shell: &Shell<'_>, command: &str) -> Result<Process> {
    let mut server = shell.start(command)?;
    server.wait_for(READY).await?;
    Ok(server)
}
