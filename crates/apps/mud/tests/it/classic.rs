//! The CMU 15-440 game: all its features, and regression tests for the original's bugs.

use std::sync::Arc;
use std::time::Duration;

use geo::{Always, Client, Server};
use mud::Classic;
use mud::proto::classic_client::ClassicClient;
use mud::proto::{PlayRequest, PlayResponse};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Endpoint;

/// A player and what they see.
struct Player {
    lines: mpsc::Sender<PlayRequest>,
    responses: Streaming<PlayResponse>,
}

impl Player {
    async fn sit_down(server: &Server, actor: usize) -> Self {
        let address = format!("http://{}", server.actors()[actor]);
        let channel = Endpoint::from_shared(address).unwrap().connect().await;
        let mut client = ClassicClient::new(channel.unwrap());
        let (lines, requests) = mpsc::channel(16);
        let responses = client.play(ReceiverStream::new(requests)).await.unwrap();
        let mut player = Self { lines, responses: responses.into_inner() };
        assert_eq!(player.answer().await.1, "Your name: ");
        player
    }

    /// Returns the output up to the next prompt, and the prompt.
    async fn answer(&mut self) -> (String, String) {
        let mut text = String::new();
        loop {
            let response = self.responses.message().await.unwrap().unwrap();
            text.extend(response.pieces.into_iter().map(|piece| piece.text));
            if !response.prompt.is_empty() {
                return (text, response.prompt);
            }
        }
    }

    async fn play(&mut self, line: &str) -> String {
        let line = line.to_owned();
        self.lines.send(PlayRequest { line }).await.unwrap();
        self.answer().await.0
    }
}

async fn server(actors: usize) -> Server {
    let mut options = geo::Options::new("eu", 0, actors);
    options.services = Some(Arc::new(|local: geo::Local, routes: tonic::service::Routes| {
        let game = Classic::new(local).with_second(Duration::ZERO);
        routes.add_service(game.service())
    }));
    Server::start(options).await.unwrap()
}

/// The first number after a text.
fn number(text: &str, after: &str) -> u64 {
    let rest = text.split(after).nth(1).unwrap_or_else(|| panic!("{after:?} in {text}"));
    let digits = rest.chars().skip_while(|letter| !letter.is_ascii_digit());
    let digits = digits.take_while(|letter| letter.is_ascii_digit() || *letter == ',');
    digits.filter(char::is_ascii_digit).collect::<String>().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_career_from_the_first_coin_to_the_masters() {
    let server = server(2).await;
    let mut bob = Player::sit_down(&server, 0).await;
    assert!(bob.play("Bob").await.starts_with("Welcome, bob!"));
    // A name with the same prefix is a different player.
    let mut bobby = Player::sit_down(&server, 1).await;
    assert!(bobby.play("bobby").await.starts_with("Welcome, bobby!"));
    bob.play("mine 100").await;
    let stats = bob.play("stats").await;
    assert!((70..=100).contains(&number(&stats, "at 5")), "{stats}");
    assert!(bob.play("buy gpu").await.contains("No gpu is sold"));
    assert!(bob.play("buy cpu").await.starts_with("You buy"));
    assert!(bob.play("buy cpu").await.contains("you have 0 coins"));
    assert!(bobby.play("inv").await.contains("1 cpu"));
    assert!(bob.play("move 7").await.contains("at 7 now"));
    assert!(bobby.play("map").await.contains("bob"));

    bob.lines.send(PlayRequest { line: "solve".to_owned() }).await.unwrap();
    let (text, prompt) = bob.answer().await;
    assert!(text.contains("100 steps are left"), "{text}");
    assert_eq!(prompt, "(solving) > ");
    loop {
        bob.lines.send(PlayRequest { line: "solve".to_owned() }).await.unwrap();
        let (text, prompt) = bob.answer().await;
        if text.contains("You are Masters now") {
            break;
        }
        if prompt == "(mining) > " {
            // Everything has burned, so start over.
            bob.play("mine 100").await;
            bob.play("buy cpu").await;
            bob.play("solve").await;
        }
    }
    assert!(bob.play("shop").await.contains("gpu"));
    // The problem restarts for the next player.
    let stats = bobby.play("stats").await;
    assert!(number(&stats, "problem") > 0, "{stats}");
    let mut again = Player::sit_down(&server, 1).await;
    assert!(again.play("bob").await.starts_with("Welcome back, bob!"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quit_ends_the_session_at_either_prompt() {
    let server = server(1).await;
    for before in ["stats", "solve"] {
        let mut player = Player::sit_down(&server, 0).await;
        player.play("ann").await;
        player.play(before).await;
        player.lines.send(PlayRequest { line: "quit".to_owned() }).await.unwrap();
        let last = player.responses.message().await.unwrap().unwrap();
        assert!(last.pieces[0].text.starts_with("Goodbye."), "{last:?}");
        assert_eq!(player.responses.message().await.unwrap(), None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn odd_input_and_odd_names_do_no_harm() {
    let server = server(1).await;
    let mut player = Player::sit_down(&server, 0).await;
    for name in ["", "a/b", "a b", "123456789012345678901"] {
        assert!(player.play(name).await.contains("A name has"), "{name:?}");
    }
    // A problem's name is also a valid player name.
    player.play("Masters").await;
    for line in [
        "mine x",
        "mine -1",
        "mine 0",
        "mine 99999999999999999999",
        "buy",
        "move",
        "move 10",
        "",
        "dance",
    ] {
        let text = player.play(line).await;
        assert!(!text.is_empty(), "{line:?}");
    }
    assert!(player.play("stats").await.contains("100 of 100 steps"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_player_cannot_write_their_own_coins() {
    let server = server(1).await;
    let client = Client::new(Always::new(&server.actors()[0].to_string()));
    let mut stub = client.stub().unwrap();
    let deposit =
        geo::proto::DepositRequest { account: "@classic/coins/bob".into(), amount: 1_000 };
    assert_eq!(stub.deposit(deposit).await.unwrap_err().code(), tonic::Code::PermissionDenied);
    let put = client.put("@classic/level/bob", "Professor").await;
    assert_eq!(put.unwrap_err().code(), tonic::Code::PermissionDenied);
    let add =
        geo::proto::AddRequest { counter: "@classic/computers/bob/dark_matter".into(), amount: 1 };
    assert_eq!(stub.add(add).await.unwrap_err().code(), tonic::Code::PermissionDenied);
}
