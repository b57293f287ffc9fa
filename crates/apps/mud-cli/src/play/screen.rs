//! The full-screen client.

use std::collections::VecDeque;
use std::io;

use anyhow::Result;
use cli_base::say;
use mud_core::Vitals;
use mud_core::paint::number;
use ratatui::Frame;
use ratatui::crossterm::event::{self, Event};
use ratatui::layout::{Constraint, Layout, Position, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Borders, Gauge, Paragraph};
use tokio::sync::mpsc;

use crate::play::app::{App, KeyAction};
use crate::play::map::{Mark, marks};
use crate::play::wire::ServerMessage;

/// Narrower terminals have no map beside the text.
const SIDE_FROM: u16 = 90;
const SIDE_WIDTH: u16 = 36;
/// Long lines are hard to read.
const TEXT_WIDTH_MAX: u16 = 100;

/// The maximum scroll offset in rows, which bounds the work per frame.
const SCROLL_MAX: usize = 20_000;

pub(super) async fn play(
    typed: mpsc::Sender<String>,
    mut news: mpsc::Receiver<ServerMessage>,
) -> Result<()> {
    let (to, mut events) = mpsc::channel(64);
    std::thread::Builder::new().name("keys".to_owned()).spawn(move || read(&to))?;
    let mut app = App::default();
    let mut terminal = ratatui::try_init()?;
    let played = async {
        loop {
            terminal.draw(|frame| draw(frame, &mut app))?;
            tokio::select! {
                received = news.recv() => {
                    let Some(first) = received else {
                        return Ok(());
                    };
                    let mut goes_on = app.hear(first);
                    while let Ok(more) = news.try_recv() {
                        goes_on &= app.hear(more);
                    }
                    if !goes_on {
                        return Ok(());
                    }
                }
                event = events.recv() => {
                    let action = match event {
                        Some(Event::Key(key)) => app.on_key(key),
                        Some(_) => KeyAction::Nothing,
                        None => KeyAction::Leave,
                    };
                    match action {
                        KeyAction::Nothing => {}
                        KeyAction::Leave => return Ok(()),
                        KeyAction::Send(line) => {
                            if typed.send(line).await.is_err() {
                                return Ok(());
                            }
                        }
                    }
                }
            }
        }
    };
    let outcome: io::Result<()> = played.await;
    ratatui::try_restore()?;
    outcome?;
    if let Some(last) = app.log.back() {
        let text: String = last.iter().map(|(_, text)| text.as_str()).collect();
        say!("{text}");
    }
    Ok(())
}

/// Forwards terminal events until the receiver is dropped.
fn read(to: &mpsc::Sender<Event>) {
    while let Ok(event) = event::read() {
        if to.blocking_send(event).is_err() {
            return;
        }
    }
}

fn draw(frame: &mut Frame<'_>, app: &mut App) {
    let rows = [Constraint::Length(1), Constraint::Min(1), Constraint::Length(1)];
    let [head, middle, foot] = Layout::vertical(rows).areas(frame.area());
    frame.render_widget(heading(app), head);
    let log = if middle.width >= SIDE_FROM && app.scene.is_some() && !app.is_reader {
        let columns = [Constraint::Min(1), Constraint::Length(SIDE_WIDTH)];
        let [log, side] = Layout::horizontal(columns).areas(middle);
        draw_side(frame, app, side);
        log
    } else {
        middle
    };
    draw_log(frame, app, log);
    draw_line(frame, app, foot);
}

fn heading(app: &App) -> Line<'_> {
    let mut spans = Vec::new();
    if let Some(vitals) = &app.vitals {
        spans.push(Span::styled(&*vitals.name, style("title")));
        spans.push(Span::raw(format!("  {}  ", vitals.level)));
        let unit = if vitals.coins == 1 { "coin" } else { "coins" };
        let coins = format!("{} {unit}", number(vitals.coins));
        spans.push(Span::styled(coins, style("coins")));
    }
    if !app.is_connected {
        let text = "  The connection is lost. Trying again.";
        spans.push(Span::styled(text, style("bad")));
    } else if app.scroll > 0 {
        let text = "  Scrollback. Press Esc to return.";
        spans.push(Span::styled(text, style("mine")));
    }
    Line::from(spans).style(Style::new().bg(Color::Indexed(236)).fg(Color::Indexed(252)))
}

/// Draws the log, aligned to the bottom, at the scroll offset.
fn draw_log(frame: &mut Frame<'_>, app: &mut App, area: Rect) {
    let (height, width) = (usize::from(area.height), area.width.min(TEXT_WIDTH_MAX));
    app.scroll = app.scroll.min(SCROLL_MAX);
    let mut rows: VecDeque<Line<'_>> = VecDeque::new();
    for paragraph in app.log.iter().rev() {
        if rows.len() >= height + app.scroll {
            break;
        }
        for row in wrap(paragraph, usize::from(width)).into_iter().rev() {
            rows.push_front(row);
        }
        // A blank row separates each command from the previous output.
        if paragraph.first().is_some_and(|(name, _)| name == "mine") {
            rows.push_front(Line::default());
        }
    }
    // Do not scroll past the first row.
    app.scroll = app.scroll.min(rows.len().saturating_sub(height));
    let end = rows.len() - app.scroll;
    let start = end.saturating_sub(height);
    let shown: Vec<Line<'_>> = rows.into_iter().skip(start).take(end - start).collect();
    // Align to the bottom.
    let empty = u16::try_from(height - shown.len()).unwrap_or(0);
    let area = Rect { y: area.y + empty, height: area.height - empty, ..area };
    frame.render_widget(Paragraph::new(shown), area);
}

/// Breaks a paragraph into rows.
fn wrap(paragraph: &[(String, String)], width: usize) -> Vec<Line<'static>> {
    let pieces = paragraph.iter().map(|(name, text)| (&**name, &**text));
    let rows = mud::ansi::wrap(&pieces.collect::<Vec<_>>(), width, |name| name == "talk");
    let span = |(name, text): (&str, String)| Span::styled(text, style(name));
    rows.into_iter().map(|row| row.into_iter().map(span).collect()).collect()
}

fn draw_line(frame: &mut Frame<'_>, app: &App, area: Rect) {
    let line: String =
        if app.is_secret { "*".repeat(app.line.len()) } else { app.line.iter().collect() };
    let before: String = line.chars().take(app.cursor).collect();
    let prompt = Span::styled(&*app.prompt, style("exit"));
    let start = prompt.width();
    let column = start + Span::raw(&*before).width();
    // Show the end of an overlong line.
    let shift = (column + 1).saturating_sub(usize::from(area.width));
    let shift = u16::try_from(shift).unwrap_or(u16::MAX);
    let text = Line::from(vec![prompt, Span::raw(line)]);
    frame.render_widget(Paragraph::new(text).scroll((0, shift)), area);
    let column = u16::try_from(column).unwrap_or(u16::MAX) - shift;
    frame.set_cursor_position(Position::new(area.x + column, area.y));
}

fn draw_side(frame: &mut Frame<'_>, app: &App, area: Rect) {
    let block =
        Block::new().borders(Borders::LEFT).border_style(Style::new().fg(Color::Indexed(240)));
    let inner = block.inner(area);
    frame.render_widget(block, area);
    let rows =
        [Constraint::Length(2), Constraint::Min(1), Constraint::Length(2), Constraint::Length(4)];
    let [name, map, ways, problem] = Layout::vertical(rows).areas(inner);
    if let Some(scene) = &app.scene {
        let rows = wrap_words(&scene.name, usize::from(name.width), "title");
        frame.render_widget(Paragraph::new(rows), name);
        draw_map(frame, &marks(scene), map);
        let exits: Vec<&str> = scene.exits.keys().map(String::as_str).collect();
        let rows = wrap_words(&exits.join(", "), usize::from(ways.width), "exit");
        frame.render_widget(Paragraph::new(rows), ways);
    }
    if let Some(vitals) = &app.vitals {
        draw_problem(frame, vitals, problem);
    }
}

fn wrap_words(text: &str, width: usize, name: &str) -> Vec<Line<'static>> {
    wrap(&[(name.to_owned(), text.to_owned())], width)
}

fn draw_map(
    frame: &mut Frame<'_>,
    marks: &std::collections::BTreeMap<(i32, i32), Mark>,
    area: Rect,
) {
    let (middle, across) = (i32::from(area.height / 2), i32::from(area.width / 2));
    for ((row, column), mark) in marks {
        let place = (u16::try_from(middle + row), u16::try_from(across + column));
        let (Ok(row), Ok(column)) = place else {
            continue;
        };
        if row >= area.height || column >= area.width {
            continue;
        }
        let style = match mark {
            Mark::Here => style("good"),
            Mark::Near => style("exit"),
            Mark::Far => Style::new(),
            Mark::Way(_) => style("mine"),
        };
        if let Some(cell) = frame.buffer_mut().cell_mut((area.x + column, area.y + row)) {
            cell.set_char(mark.letter()).set_style(style);
        }
    }
}

/// Progress of the level's shared problem.
fn draw_problem(frame: &mut Frame<'_>, vitals: &Vitals, area: Rect) {
    if vitals.steps == 0 {
        return;
    }
    let rows = [Constraint::Length(1); 4];
    let [title, gauge, left, power] = Layout::vertical(rows).areas(area);
    let text = format!("The {} problem", vitals.level);
    frame.render_widget(Line::from(text), title);
    let done = vitals.steps.saturating_sub(vitals.left);
    let ratio = done as f64 / vitals.steps as f64;
    let bar = Gauge::default()
        .ratio(ratio.clamp(0.0, 1.0))
        .gauge_style(Style::new().fg(Color::Green).bg(Color::Indexed(238)));
    frame.render_widget(bar, gauge);
    let text = format!("{} of {} steps are left", number(vitals.left), number(vitals.steps));
    frame.render_widget(Line::from(text), left);
    let text = format!("Your power: {}", number(vitals.power));
    frame.render_widget(Line::from(text), power);
}

/// The same colours as over telnet.
fn style(name: &str) -> Style {
    let plain = Style::new();
    match name {
        "title" => plain.add_modifier(Modifier::BOLD),
        "person" => plain.fg(Color::Cyan),
        "thing" => plain.fg(Color::Magenta),
        "exit" => plain.fg(Color::Green),
        "coins" => plain.fg(Color::Yellow),
        "talk" => plain.fg(Color::Cyan).add_modifier(Modifier::BOLD),
        "good" => plain.fg(Color::Green).add_modifier(Modifier::BOLD),
        "bad" => plain.fg(Color::Red),
        "mine" => plain.fg(Color::Indexed(244)),
        _ => plain,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_end_between_words() {
        let piece = |style: &str, text: &str| (style.to_owned(), text.to_owned());
        let paragraph =
            [piece("plain", "You see "), piece("thing", "a brass lamp"), piece("plain", ".\nYes")];
        let rows = wrap(&paragraph, 14);
        let rows: Vec<String> = rows.iter().map(ToString::to_string).collect();
        assert_eq!(rows, ["You see a", "brass lamp.", "Yes"]);
    }

    #[test]
    fn a_long_chinese_sentence_is_shown_whole() {
        let mut app = App::default();
        app.hear(ServerMessage::Text(vec![("talk".to_owned(), "\u{4e2d}".repeat(90))]));
        let mut terminal =
            ratatui::Terminal::new(ratatui::backend::TestBackend::new(64, 12)).unwrap();
        terminal.draw(|frame| draw(frame, &mut app)).unwrap();
        let cells = terminal.backend().buffer().content().iter();
        assert_eq!(cells.filter(|cell| cell.symbol() == "\u{4e2d}").count(), 90);
    }
}
