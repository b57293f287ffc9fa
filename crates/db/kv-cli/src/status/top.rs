//! `kontiki top`: the cluster's load and health, refreshed until the user quits.

mod causes;
mod frame;

use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyModifiers};
use ratatui::style::Stylize as _;
use ratatui::text::{Line, Text};
use ratatui::widgets::{Paragraph, Wrap};
use tokio::sync::{mpsc, watch};
use tokio::task::LocalSet;
use tokio::time::{Interval, MissedTickBehavior};

use self::frame::Frame;
use super::survey::{Answers, Survey};
use crate::client::ClientArgs;
use crate::serve::Signals;
use crate::span::Span;

const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Watch throughput, latency, leaders, lag, problems, hot and large keys, errors and events.
///
/// In a terminal it refreshes until `q` is pressed; the arrow keys scroll. If output is a pipe or a
/// file, it prints one report after --interval, with the exit code of `kontiki status`.
#[derive(Args, Clone, Debug)]
pub(crate) struct TopArgs {
    /// The time between reports, over which rates and latencies are measured
    #[arg(long, default_value = "1s", value_name = "DURATION")]
    interval: Span,
    /// Print this many reports one below the other, also in a terminal; 0 is no limit
    #[arg(long, short = 'n', value_name = "N")]
    count: Option<u64>,
    #[command(flatten)]
    client: ClientArgs,
}

/// Produces a frame at every interval.
struct Sampler {
    survey: Survey,
    ticks: Interval,
    before: Answers,
}

pub(crate) async fn run(args: TopArgs) -> Result<ExitCode> {
    ensure!(args.interval.0 >= INTERVAL_MIN, "--interval must be at least {}", Span(INTERVAL_MIN));
    let is_interactive = io::stdout().is_terminal() && io::stdin().is_terminal();
    let top = async {
        // Before the terminal changes its mode: it may prompt for a password, or fail.
        let mut survey = Survey::new(args.client);
        let before = survey.ask().await?;
        let mut ticks = tokio::time::interval(args.interval.0);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.reset();
        let sampler = Sampler { survey, ticks, before };
        match args.count {
            None if is_interactive => interact(sampler).await,
            count => print(sampler, count.unwrap_or(1)).await,
        }
    };
    LocalSet::new().run_until(top).await
}

impl Sampler {
    async fn next(&mut self) -> Frame {
        self.ticks.tick().await;
        match self.survey.ask().await {
            Ok(now) => {
                let mut frame = Frame::new(&now, &self.before);
                if let Some(found) = self.survey.diagnose(&now).await {
                    frame.tables += &causes::tables(&found);
                }
                self.before = now;
                frame
            }
            Err(error) => Frame::of_error(&error),
        }
    }
}

async fn print(mut sampler: Sampler, count: u64) -> Result<ExitCode> {
    let mut printed = 0;
    loop {
        let frame = sampler.next().await;
        let separator = if printed == 0 { "" } else { "\n" };
        write!(io::stdout(), "{separator}{frame}")?;
        printed += 1;
        if printed == count {
            return Ok(ExitCode::from(u8::from(!frame.is_healthy)));
        }
    }
}

async fn interact(mut sampler: Sampler) -> Result<ExitCode> {
    let mut signals = Signals::new()?;
    let (publish, frames) = watch::channel(Frame::new(&sampler.before, &sampler.before));
    let (sender, events) = mpsc::channel(16);
    let mut terminal = ratatui::try_init()?;
    // A dedicated thread, because a read of the terminal cannot be cancelled.
    std::thread::spawn(move || {
        while event::read().is_ok_and(|event| sender.blocking_send(event).is_ok()) {}
    });
    let sample = async {
        loop {
            publish.send_replace(sampler.next().await);
        }
    };
    let outcome = tokio::select! {
        outcome = show(&mut terminal, frames, events) => outcome,
        () = signals.asked() => Ok(()),
        () = sample => Ok(()),
    };
    ratatui::try_restore()?;
    outcome?;
    Ok(ExitCode::SUCCESS)
}

/// Draws each frame until the user quits.
async fn show(
    terminal: &mut DefaultTerminal,
    mut frames: watch::Receiver<Frame>,
    mut events: mpsc::Receiver<Event>,
) -> io::Result<()> {
    let (mut top, mut left) = (0_u16, 0_u16);
    loop {
        let frame = frames.borrow_and_update().clone();
        terminal.draw(|screen| top = draw(screen, &frame, (top, left)))?;
        let event = tokio::select! {
            Ok(()) = frames.changed() => continue,
            event = events.recv() => event,
        };
        let key = match event {
            None => return Ok(()),
            Some(Event::Key(key)) => key,
            Some(_) => continue,
        };
        match key.code {
            KeyCode::Char('q') | KeyCode::Esc => return Ok(()),
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => return Ok(()),
            KeyCode::Up => top = top.saturating_sub(1),
            KeyCode::Down => top = top.saturating_add(1),
            KeyCode::PageUp => top = top.saturating_sub(20),
            KeyCode::PageDown => top = top.saturating_add(20),
            KeyCode::Left => left = left.saturating_sub(8),
            KeyCode::Right => left = left.saturating_add(8).min(200),
            _ => {}
        }
    }
}

/// The summary and the problems stay at the top, and wrap. The tables scroll below them, as far as
/// they do not fit. Returns their first visible line.
fn draw(screen: &mut ratatui::Frame<'_>, frame: &Frame, (top, left): (u16, u16)) -> u16 {
    let mut head = vec![Line::from(frame.summary.as_str()).bold()];
    head.extend(frame.problems.iter().map(|it| Line::from(it.as_str()).red()));
    let (mut above, mut below) = (screen.area(), screen.area());
    let columns = usize::from(above.width.max(1));
    let rows: usize = head.iter().map(|it| it.width().div_ceil(columns)).sum();
    above.height = u16::try_from(rows + 1).map_or(above.height, |it| it.min(above.height / 2));
    (below.y, below.height) = (above.height, below.height - above.height);
    screen.render_widget(Paragraph::new(head).wrap(Wrap { trim: true }), above);
    let tables = Text::from(frame.tables.as_str());
    let lines = u16::try_from(tables.height()).unwrap_or(u16::MAX);
    let top = top.min(lines.saturating_sub(below.height));
    screen.render_widget(Paragraph::new(tables).scroll((top, left)), below);
    top
}
