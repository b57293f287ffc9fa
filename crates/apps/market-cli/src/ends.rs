//! `kontiki market seller` and `kontiki market buyer`: clients of the `Market` gRPC service.

use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::{Args, Parser, Subcommand, ValueEnum};
use cli_base::error::Hint;
use cli_base::secret::random;
use cli_base::{note, say};
use market::client::{MarketClient, REQUEST_KEY};
use market::import::is_outage;
use market::show::{self, View};
use market_proto::classic::v1 as pb;
use tokio::time::sleep;
use tonic::Code;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;

use super::place::PlaceArgs;
use super::talk::{Talk, hear};

/// Attempts at a purchase while the market is unreachable, and the delay between them.
const ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_millis(400);

/// The client's callback address and the market's address.
#[derive(Args, Debug)]
pub(super) struct EndArgs {
    #[command(flatten)]
    pub(super) place: PlaceArgs,
    /// Accept callbacks from other hosts without TLS
    #[arg(long)]
    pub(super) insecure_listen: bool,
    /// The address at which the market reaches you, if it differs from --listen
    #[arg(long, value_name = "ADDR")]
    address: Option<String>,
}

impl EndArgs {
    /// The client's identity at the market: its callback address.
    fn known_as(&self, listen: &str) -> Result<String> {
        let address = self.address.as_deref().unwrap_or(listen);
        market_core::Party::at(address).with_context(|| {
            let hint = "--address is where the market reaches you; --listen is the bind address";
            Hint::new(format!("invalid callback address {address}"), hint)
        })?;
        Ok(address.to_owned())
    }
}

#[derive(Args, Debug)]
pub(crate) struct SellerArgs {
    #[command(flatten)]
    end: EndArgs,
    /// Your listen address, which identifies you and receives callbacks
    #[arg(long, default_value = "127.0.0.1:50061", value_name = "ADDR")]
    listen: String,
    /// Your secret; by default one is generated and stored in the working directory
    #[arg(long, env = "KONTIKI_SELLER_UUID", hide_env_values = true)]
    uuid: Option<String>,
    #[command(subcommand)]
    command: Option<SellerCommand>,
}

#[derive(Args, Debug)]
pub(crate) struct BuyerArgs {
    #[command(flatten)]
    end: EndArgs,
    /// Your listen address, which identifies you and receives callbacks
    #[arg(long, default_value = "127.0.0.1:50071", value_name = "ADDR")]
    listen: String,
    #[command(subcommand)]
    command: Option<BuyerCommand>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Category {
    Any,
    Electronics,
    Fashion,
    Others,
}

impl From<Category> for i32 {
    fn from(category: Category) -> Self {
        match category {
            Category::Any => pb::Category::Any,
            Category::Electronics => pb::Category::Electronics,
            Category::Fashion => pb::Category::Fashion,
            Category::Others => pb::Category::Others,
        }
        .into()
    }
}

#[derive(Clone, Debug, Subcommand)]
enum SellerCommand {
    /// Register your address.
    Register,
    /// List an item; prints its id.
    Sell {
        /// The item's name
        #[arg(long)]
        name: String,
        /// The category
        #[arg(long, value_enum, ignore_case = true, default_value = "others")]
        category: Category,
        /// The stock
        #[arg(long, allow_negative_numbers = true)]
        quantity: i64,
        /// The description
        #[arg(long, default_value = "")]
        description: String,
        /// The unit price, such as 12.50
        #[arg(long, allow_hyphen_values = true)]
        price: String,
    },
    /// Set the price and the quantity of an item; 0 is sold out.
    Update {
        /// The item's id
        item: u64,
        /// The unit price
        #[arg(long, allow_hyphen_values = true)]
        price: String,
        /// The stock
        #[arg(long, allow_negative_numbers = true)]
        quantity: i64,
    },
    /// Remove an item from sale.
    Delete {
        /// The item's id
        item: u64,
    },
    /// List your items.
    Items,
    /// Print notifications until interrupted.
    Listen,
}

#[derive(Clone, Debug, Subcommand)]
enum BuyerCommand {
    /// Search items by a part of their name; without one, list all.
    Search {
        /// A part of its name
        #[arg(default_value = "")]
        name: String,
        /// The category
        #[arg(long, value_enum, ignore_case = true, default_value = "any")]
        category: Category,
    },
    /// Buy an item.
    Buy {
        /// The item's id
        item: u64,
        /// The quantity
        #[arg(long, default_value_t = 1, allow_negative_numbers = true)]
        quantity: i64,
    },
    /// Get notified when an item is updated.
    Wish {
        /// The item's id
        item: u64,
    },
    /// Rate an item, once.
    Rate {
        /// The item's id
        item: u64,
        /// From 1 to 5
        #[arg(allow_negative_numbers = true)]
        stars: i64,
    },
    /// Print notifications until interrupted.
    Listen,
}

/// A line of the interactive program.
#[derive(Debug, Parser)]
#[command(multicall = true, disable_version_flag = true)]
struct SellerLine {
    #[command(subcommand)]
    command: SellerCommand,
}

/// A line of the interactive program.
#[derive(Debug, Parser)]
#[command(multicall = true, disable_version_flag = true)]
struct BuyerLine {
    #[command(subcommand)]
    command: BuyerCommand,
}

/// Prompts for a command that was typed without arguments.
const SELLER_QUESTIONS: &[(&str, &[(&str, &str)])] = &[
    (
        "sell",
        &[
            ("--name", "Name"),
            ("--category", "Category (electronics, fashion, others)"),
            ("--quantity", "Quantity"),
            ("--description", "Description"),
            ("--price", "Price"),
        ],
    ),
    ("update", &[("", "Item ID"), ("--price", "New price"), ("--quantity", "New quantity")]),
    ("delete", &[("", "Item ID")]),
];
const BUYER_QUESTIONS: &[(&str, &[(&str, &str)])] = &[
    ("buy", &[("", "Item ID"), ("--quantity", "Quantity")]),
    ("wish", &[("", "Item ID")]),
    ("rate", &[("", "Item ID"), ("", "Stars (1 to 5)")]),
];

/// A command's result: whether the market executed it.
type Done = Result<bool>;

struct Seller {
    market: MarketClient<Channel>,
    address: String,
    uuid: String,
}

struct Buyer {
    market: MarketClient<Channel>,
    address: String,
}

/// Prints the outcome in the original's words.
fn outcome(status: i32, reason: &str) -> bool {
    let is_done = status == i32::from(pb::Status::Success);
    say!("{}", if is_done { "SUCCESS" } else { "FAIL" });
    if !reason.is_empty() {
        note!("{}", show::plain(reason));
    }
    is_done
}

fn cents(price: &str) -> Result<i64> {
    // The market validates the price; here it only has to parse as a number.
    let (sign, bare) = price.strip_prefix('-').map_or((1, price), |bare| (-1, bare));
    let money = market_core::Money::parse(bare, market_core::Currency::USD)?;
    Ok(sign * money.minor)
}

impl Seller {
    fn new(end: &EndArgs, address: String, uuid: Option<String>) -> Result<Self> {
        let uuid = uuid.map_or_else(|| kept_uuid(&address), Ok)?;
        Ok(Self { market: end.place.market()?, address, uuid })
    }

    /// Whether this seller is already registered.
    async fn is_known(&mut self) -> Result<bool> {
        let asked = pb::DisplaySellerItemsRequest {
            seller_address: self.address.clone(),
            uuid: self.uuid.clone(),
        };
        let reply = self.market.display_seller_items(asked).await?.into_inner();
        Ok(reply.status == i32::from(pb::Status::Success))
    }

    async fn obey(&mut self, command: SellerCommand) -> Done {
        let (seller_address, uuid) = (self.address.clone(), self.uuid.clone());
        Ok(match command {
            SellerCommand::Register => {
                let asked = pb::RegisterSellerRequest { seller_address, uuid };
                let reply = self.market.register_seller(asked).await?.into_inner();
                outcome(reply.status, &reply.reason)
            }
            SellerCommand::Sell { name, category, quantity, description, price } => {
                let asked = pb::SellItemRequest {
                    product_name: name,
                    category: category.into(),
                    quantity,
                    description,
                    seller_address,
                    price_cents: cents(&price)?,
                    uuid,
                };
                let reply = self.market.sell_item(asked).await?.into_inner();
                let is_done = outcome(reply.status, &reply.reason);
                if is_done {
                    say!("Item ID: {}", reply.item_id);
                }
                is_done
            }
            SellerCommand::Update { item, price, quantity } => {
                let asked = pb::UpdateItemRequest {
                    item_id: item,
                    price_cents: cents(&price)?,
                    quantity,
                    seller_address,
                    uuid,
                };
                let reply = self.market.update_item(asked).await?.into_inner();
                outcome(reply.status, &reply.reason)
            }
            SellerCommand::Delete { item } => {
                let asked = pb::DeleteItemRequest { item_id: item, seller_address, uuid };
                let reply = self.market.delete_item(asked).await?.into_inner();
                outcome(reply.status, &reply.reason)
            }
            SellerCommand::Items => {
                let asked = pb::DisplaySellerItemsRequest { seller_address, uuid };
                let reply = self.market.display_seller_items(asked).await?.into_inner();
                listed(reply.status, &reply.reason, &reply.items, View::Seller)
            }
            SellerCommand::Listen => bail!("this program is already listening"),
        })
    }
}

/// Prints found items, or why there are none.
fn listed(status: i32, reason: &str, items: &[pb::Item], view: View) -> bool {
    if status != i32::from(pb::Status::Success) {
        return outcome(status, reason);
    }
    cli_base::output::print(format_args!("{}", show::items(items, view)));
    if !reason.is_empty() {
        note!("{}", show::plain(reason));
    }
    true
}

impl Buyer {
    fn new(end: &EndArgs, address: String) -> Result<Self> {
        Ok(Self { market: end.place.market()?, address })
    }

    /// Buys at most once, retrying if a reply is lost.
    async fn buy(&mut self, asked: &pb::BuyItemRequest) -> Result<pb::BuyItemReply> {
        let key: MetadataValue<_> = uuid(random()?).parse()?;
        let (mut attempt, mut was_cut) = (1, false);
        loop {
            let mut request = tonic::Request::new(asked.clone());
            request.metadata_mut().insert(REQUEST_KEY, key.clone());
            let status = match self.market.buy_item(request).await {
                Ok(reply) => return Ok(reply.into_inner()),
                Err(status) if is_outage(&status) => status,
                Err(status) => return Err(status.into()),
            };
            // A connection that breaks during the call has another code than one that is refused.
            was_cut |= status.code() != Code::Unavailable;
            if attempt == ATTEMPTS && was_cut {
                let message = "the connection broke, so the outcome of the purchase is unknown";
                return Err(
                    Hint::new(message, "check the item's stock before you buy again").into()
                );
            } else if attempt == ATTEMPTS {
                return Err(status.into());
            }
            attempt += 1;
            sleep(PAUSE).await;
        }
    }

    async fn obey(&mut self, command: BuyerCommand) -> Done {
        let buyer_address = self.address.clone();
        let (status, reason) = match command {
            BuyerCommand::Search { name, category } => {
                let asked = pb::SearchItemRequest { item_name: name, category: category.into() };
                let reply = self.market.search_item(asked).await?.into_inner();
                return Ok(listed(reply.status, &reply.reason, &reply.items, View::Buyer));
            }
            BuyerCommand::Buy { item, quantity } => {
                let asked = pb::BuyItemRequest { item_id: item, quantity, buyer_address };
                let reply = self.buy(&asked).await?;
                (reply.status, reply.reason)
            }
            BuyerCommand::Wish { item } => {
                let asked = pb::AddToWishListRequest { item_id: item, buyer_address };
                let reply = self.market.add_to_wish_list(asked).await?.into_inner();
                (reply.status, reply.reason)
            }
            BuyerCommand::Rate { item, stars } => {
                let asked = pb::RateItemRequest { item_id: item, buyer_address, stars };
                let reply = self.market.rate_item(asked).await?.into_inner();
                (reply.status, reply.reason)
            }
            BuyerCommand::Listen => bail!("this program is already listening"),
        };
        Ok(outcome(status, &reason))
    }
}

pub(crate) async fn seller(args: SellerArgs) -> Result<ExitCode> {
    let SellerArgs { end, listen, uuid, command } = args;
    let place = &end.place;
    match command {
        Some(SellerCommand::Listen) => hear(&end, &listen, View::Seller).await,
        Some(command) => {
            let mut seller = Seller::new(&end, end.known_as(&listen)?, uuid)?;
            once(seller.obey(command).await, place)
        }
        None => {
            let (mut talk, listen) = Talk::begin(&end, listen, View::Seller)?;
            let mut seller = Seller::new(&end, end.known_as(&listen)?, uuid)?;
            let is_known = seller.is_known().await;
            if is_known.map_err(|error| place.explained(error))? {
                note!("you are registered as {}", seller.address);
            } else {
                once(seller.obey(SellerCommand::Register).await, place)?;
            }
            while let Some(words) = talk.next("seller> ", SELLER_QUESTIONS).await? {
                match SellerLine::try_parse_from(words) {
                    Ok(line) => said(seller.obey(line.command).await, place),
                    Err(error) => error.print()?,
                }
            }
            Ok(ExitCode::SUCCESS)
        }
    }
}

pub(crate) async fn buyer(args: BuyerArgs) -> Result<ExitCode> {
    let BuyerArgs { end, listen, command } = args;
    let place = &end.place;
    match command {
        Some(BuyerCommand::Listen) => hear(&end, &listen, View::Buyer).await,
        Some(command) => {
            let mut buyer = Buyer::new(&end, end.known_as(&listen)?)?;
            once(buyer.obey(command).await, place)
        }
        None => {
            let (mut talk, listen) = Talk::begin(&end, listen, View::Buyer)?;
            let mut buyer = Buyer::new(&end, end.known_as(&listen)?)?;
            while let Some(words) = talk.next("buyer> ", BUYER_QUESTIONS).await? {
                match BuyerLine::try_parse_from(words) {
                    Ok(line) => said(buyer.obey(line.command).await, place),
                    Err(error) => error.print()?,
                }
            }
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// The exit code of a single command.
fn once(done: Done, place: &PlaceArgs) -> Result<ExitCode> {
    let is_done = done.map_err(|error| place.explained(error))?;
    Ok(if is_done { ExitCode::SUCCESS } else { ExitCode::from(1) })
}

/// Prints a command's error; the interactive program continues.
fn said(done: Done, place: &PlaceArgs) {
    if let Err(error) = done {
        cli_base::error::print(&place.explained(error));
    }
}

/// The seller's secret UUID: generated once, and stored in a file in the working directory.
fn kept_uuid(address: &str) -> Result<String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '.';
    let name = address.replace(|c| !is_plain(c), "-");
    let path = PathBuf::from(format!("kontiki-seller-{name}.uuid"));
    match fs::read_to_string(&path) {
        Ok(uuid) => return Ok(uuid.trim().to_owned()),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error).context(path.display().to_string()),
    }
    let bytes: [u8; 16] = random()?;
    let uuid = uuid(bytes);
    write_secret(&path, &uuid).with_context(|| {
        let message = format!("cannot save the seller's uuid in {}", path.display());
        Hint::new(message, "run it in a writable directory, or pass --uuid")
    })?;
    Ok(uuid)
}

fn write_secret(path: &Path, secret: &str) -> Result<()> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(format!("{secret}\n").as_bytes())?;
    file.sync_all()?;
    Ok(())
}

/// A random UUID (RFC 9562, version 4).
fn uuid(mut bytes: [u8; 16]) -> String {
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let mut uuid = String::new();
    for (at, byte) in bytes.iter().enumerate() {
        if matches!(at, 4 | 6 | 8 | 10) {
            uuid.push('-');
        }
        uuid.push_str(&format!("{byte:02x}"));
    }
    uuid
}
