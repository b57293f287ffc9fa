//! State of the terminal client and its key bindings, without I/O.

use std::collections::VecDeque;

use mud_core::{Scene, Vitals, commands};
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyEventKind, KeyModifiers};

use crate::play::QUIT;
use crate::play::wire::ServerMessage;

/// The length of the scrollback in paragraphs, and of the input history in lines.
const PARAGRAPHS_MAX: usize = 2_000;
const PAST_MAX: usize = 500;

/// The number of recent paragraphs that are searched for names to complete.
const NAMES_FROM: usize = 50;

/// Pieces of text with their styles.
pub(super) type Paragraph = Vec<(String, String)>;

/// The action that a key press requests.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum KeyAction {
    Nothing,
    Send(String),
    Leave,
}

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is something else that the game has said")]
pub(super) struct App {
    pub(super) log: VecDeque<Paragraph>,
    /// The scroll offset, in rows from the bottom.
    pub(super) scroll: usize,
    pub(super) prompt: String,
    pub(super) is_secret: bool,
    pub(super) is_connected: bool,
    /// Screen reader mode: only text is shown.
    pub(super) is_reader: bool,
    pub(super) scene: Option<Scene>,
    pub(super) vitals: Option<Vitals>,
    /// The input line, and the cursor position in characters.
    pub(super) line: Vec<char>,
    pub(super) cursor: usize,
    past: Vec<String>,
    /// The position in the input history, and the line typed before browsing it.
    at: usize,
    draft: String,
    completing: Option<Completing>,
    is_leaving: bool,
}

/// The tab completion candidates that are cycled through.
#[derive(Debug)]
struct Completing {
    start: usize,
    words: Vec<String>,
    next: usize,
}

impl App {
    /// Applies a server message. Returns false once the session has ended.
    pub(super) fn hear(&mut self, news: ServerMessage) -> bool {
        match news {
            ServerMessage::Text(pieces) => self.add(pieces),
            ServerMessage::Prompt(prompt) => self.prompt = prompt,
            ServerMessage::Secret(on) => {
                // A reconnection or a restart ends the dialog, and must not reveal a half-typed
                // password.
                if self.is_secret && !on {
                    self.set_line("");
                }
                self.is_secret = on;
            }
            ServerMessage::Scene(scene) => self.scene = Some(scene),
            ServerMessage::Vitals(vitals) => self.vitals = Some(vitals),
            ServerMessage::Connected(on) => self.is_connected = on,
            ServerMessage::Reader(on) => self.is_reader = on,
            ServerMessage::End(is_over) => return !is_over,
            ServerMessage::Pass(_) => {}
        }
        true
    }

    fn add(&mut self, paragraph: Paragraph) {
        if self.log.len() == PARAGRAPHS_MAX {
            self.log.pop_front();
        }
        self.log.push_back(paragraph);
    }

    pub(super) fn on_key(&mut self, key: KeyEvent) -> KeyAction {
        if key.kind == KeyEventKind::Release {
            return KeyAction::Nothing;
        }
        if key.code != KeyCode::Tab {
            self.completing = None;
        }
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            return self.on_control(key.code);
        }
        match key.code {
            KeyCode::Enter => return self.send(),
            KeyCode::Char(letter) => self.insert(letter),
            KeyCode::Backspace if self.cursor > 0 => {
                self.cursor -= 1;
                self.line.remove(self.cursor);
            }
            KeyCode::Delete if self.cursor < self.line.len() => {
                self.line.remove(self.cursor);
            }
            KeyCode::Left => self.cursor = self.cursor.saturating_sub(1),
            KeyCode::Right => self.cursor = (self.cursor + 1).min(self.line.len()),
            KeyCode::Home => self.cursor = 0,
            KeyCode::End => self.cursor = self.line.len(),
            KeyCode::Up => self.recall(self.at.saturating_sub(1)),
            KeyCode::Down => self.recall((self.at + 1).min(self.past.len())),
            KeyCode::PageUp => self.scroll += 10,
            KeyCode::PageDown => self.scroll = self.scroll.saturating_sub(10),
            KeyCode::Esc => self.scroll = 0,
            KeyCode::Tab => self.complete(),
            _ => {}
        }
        KeyAction::Nothing
    }

    fn on_control(&mut self, code: KeyCode) -> KeyAction {
        match code {
            KeyCode::Char('c') => return self.leave(),
            KeyCode::Char('d') if self.line.is_empty() => return self.leave(),
            KeyCode::Char('a') => self.cursor = 0,
            KeyCode::Char('e') => self.cursor = self.line.len(),
            KeyCode::Char('u') => {
                self.line.drain(..self.cursor);
                self.cursor = 0;
            }
            KeyCode::Char('k') => self.line.truncate(self.cursor),
            KeyCode::Char('w') => {
                let start = self.word_start(self.cursor);
                self.line.drain(start..self.cursor);
                self.cursor = start;
            }
            _ => {}
        }
        KeyAction::Nothing
    }

    /// Signs out first if possible. A second request exits at once.
    fn leave(&mut self) -> KeyAction {
        let is_playing = self.vitals.is_some() && self.is_connected;
        if is_playing && !core::mem::replace(&mut self.is_leaving, true) {
            return KeyAction::Send(QUIT.to_owned());
        }
        KeyAction::Leave
    }

    fn insert(&mut self, letter: char) {
        self.line.insert(self.cursor, letter);
        self.cursor += 1;
    }

    fn set_line(&mut self, text: &str) {
        self.line = text.chars().collect();
        self.cursor = self.line.len();
    }

    fn send(&mut self) -> KeyAction {
        let line: String = core::mem::take(&mut self.line).into_iter().collect();
        (self.cursor, self.scroll) = (0, 0);
        if !self.is_secret && !line.is_empty() {
            if self.past.last() != Some(&line) {
                self.past.push(line.clone());
            }
            if self.past.len() > PAST_MAX {
                self.past.remove(0);
            }
            self.add(vec![("mine".to_owned(), format!("> {line}"))]);
        }
        self.at = self.past.len();
        KeyAction::Send(line)
    }

    fn recall(&mut self, at: usize) {
        if self.is_secret || at == self.at {
            return;
        }
        if self.at == self.past.len() {
            self.draft = self.line.iter().collect();
        }
        self.at = at;
        let line = self.past.get(at).unwrap_or(&self.draft).clone();
        self.set_line(&line);
    }

    /// Start of the word that ends at `end`.
    fn word_start(&self, end: usize) -> usize {
        let before = &self.line[..end];
        let trimmed = before.iter().rposition(|it| *it != ' ').map_or(0, |at| at + 1);
        let space = before[..trimmed].iter().rposition(|it| *it == ' ');
        space.map_or(0, |at| at + 1)
    }

    /// Completes the word before the cursor. Repeating it cycles through the candidates.
    fn complete(&mut self) {
        if self.is_secret {
            return;
        }
        if self.completing.is_none() {
            let is_begun = self.cursor > 0 && self.line[self.cursor - 1] != ' ';
            let start = if is_begun { self.word_start(self.cursor) } else { self.cursor };
            let word: String = self.line[start..self.cursor].iter().collect();
            let words = self.candidates(&word.to_lowercase(), start == 0);
            self.completing = Some(Completing { start, words, next: 0 });
        }
        let Some(completing) = &mut self.completing else {
            return;
        };
        if completing.words.is_empty() {
            return;
        }
        let word: Vec<char> = completing.words[completing.next].chars().collect();
        completing.next = (completing.next + 1) % completing.words.len();
        let start = completing.start;
        self.line.splice(start..self.cursor, word.iter().copied());
        self.cursor = start + word.len();
    }

    /// Completion candidates: exits and commands for the first word, then recently seen names.
    fn candidates(&self, word: &str, is_first: bool) -> Vec<String> {
        let ways = self.scene.iter().flat_map(|scene| scene.exits.keys().cloned());
        let lately = self.log.iter().rev().take(NAMES_FROM).flatten();
        let named = lately.filter(|(style, _)| matches!(&**style, "person" | "thing"));
        // The last word identifies a thing: "lamp" for "a brass lamp".
        let names = named.filter_map(|(_, text)| text.split(' ').next_back());
        let names = names.map(str::to_lowercase);
        let known: Vec<String> = if is_first {
            ways.chain(commands::names().map(str::to_owned)).collect()
        } else {
            names.chain(ways).collect()
        };
        let mut words: Vec<String> = Vec::new();
        for known in known {
            if known.starts_with(word) && known != word && !words.contains(&known) {
                words.push(known);
            }
        }
        words
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn press(app: &mut App, code: KeyCode) -> KeyAction {
        app.on_key(KeyEvent::new(code, KeyModifiers::NONE))
    }

    fn write(app: &mut App, text: &str) {
        for letter in text.chars() {
            press(app, KeyCode::Char(letter));
        }
    }

    fn line(app: &App) -> String {
        app.line.iter().collect()
    }

    #[test]
    fn an_unsent_password_is_discarded_when_its_dialog_ends() {
        let mut app = App::default();
        app.hear(ServerMessage::Secret(true));
        write(&mut app, "secret1");
        app.hear(ServerMessage::Secret(true));
        assert_eq!(line(&app), "secret1");
        app.hear(ServerMessage::Secret(false));
        assert_eq!(line(&app), "");
    }

    #[test]
    fn what_was_typed_comes_back_and_passwords_do_not() {
        let mut app = App::default();
        for text in ["look", "mine 3"] {
            write(&mut app, text);
            assert_eq!(press(&mut app, KeyCode::Enter), KeyAction::Send(text.to_owned()));
        }
        app.hear(ServerMessage::Secret(true));
        write(&mut app, "secret1");
        assert_eq!(press(&mut app, KeyCode::Enter), KeyAction::Send("secret1".to_owned()));
        app.hear(ServerMessage::Secret(false));
        write(&mut app, "dra");
        press(&mut app, KeyCode::Up);
        assert_eq!(line(&app), "mine 3");
        press(&mut app, KeyCode::Up);
        press(&mut app, KeyCode::Up);
        assert_eq!(line(&app), "look");
        press(&mut app, KeyCode::Down);
        press(&mut app, KeyCode::Down);
        assert_eq!(line(&app), "dra");
        assert!(!app.log.iter().flatten().any(|(_, text)| text.contains("secret1")));
    }

    #[test]
    fn words_are_completed_by_what_there_is() {
        let mut app = App::default();
        let lamp = vec![
            ("plain".to_owned(), "You see ".to_owned()),
            ("thing".to_owned(), "a brass lamp".to_owned()),
        ];
        app.hear(ServerMessage::Text(lamp));
        write(&mut app, "inv");
        press(&mut app, KeyCode::Tab);
        assert_eq!(line(&app), "inventory");
        app.on_key(KeyEvent::new(KeyCode::Char('u'), KeyModifiers::CONTROL));
        write(&mut app, "get l");
        press(&mut app, KeyCode::Tab);
        assert_eq!(line(&app), "get lamp");
        // Cycles through all commands with this prefix.
        app.on_key(KeyEvent::new(KeyCode::Char('u'), KeyModifiers::CONTROL));
        write(&mut app, "ma");
        press(&mut app, KeyCode::Tab);
        assert_eq!(line(&app), "map");
    }

    #[test]
    fn the_line_is_edited_in_its_middle() {
        let mut app = App::default();
        write(&mut app, "say helo \u{e9}");
        for _ in 0..3 {
            press(&mut app, KeyCode::Left);
        }
        press(&mut app, KeyCode::Char('l'));
        assert_eq!(line(&app), "say hello \u{e9}");
        app.on_key(KeyEvent::new(KeyCode::Char('w'), KeyModifiers::CONTROL));
        assert_eq!(line(&app), "say o \u{e9}");
        press(&mut app, KeyCode::Delete);
        assert_eq!(line(&app), "say  \u{e9}");
        // Not signed in, so it exits at once.
        let leave = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
        assert_eq!(app.on_key(leave), KeyAction::Leave);
    }
}
