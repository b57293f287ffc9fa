//! The telnet protocol as MUD clients speak it, without I/O.
//!
//! Invalid bytes never block a line. Byte FF starts a command, but is also a letter in several
//! code pages, so it is taken as text unless a valid command follows.

use std::collections::BTreeMap;

/// RFC 854, and the numbers of its options.
pub(crate) const IAC: u8 = 255;
const DONT: u8 = 254;
const DO: u8 = 253;
const WONT: u8 = 252;
const WILL: u8 = 251;
const SB: u8 = 250;
const GA: u8 = 249;
const SE: u8 = 240;
/// RFC 885.
const END_OF_RECORD: u8 = 239;

/// RFC 857. Claiming to echo, and not doing so, hides passwords.
pub(crate) const ECHO: u8 = 1;
/// RFC 858.
pub(crate) const SUPPRESS_GO_AHEAD: u8 = 3;
/// RFC 860. After an interrupt, a client discards output until this request is answered.
const TIMING_MARK: u8 = 6;
/// RFC 1091, with MTTS: the third reply lists the client's capabilities.
pub(crate) const TERMINAL_TYPE: u8 = 24;
pub(crate) const EOR: u8 = 25;
/// RFC 1073: the size of the window.
pub(crate) const WINDOW: u8 = 31;
/// RFC 2066.
pub(crate) const CHARSET: u8 = 42;
/// MSSP: server details for game listings.
pub(crate) const STATUS: u8 = 70;
/// MCCP2: compresses all further output.
pub(crate) const COMPRESS: u8 = 86;
/// GMCP: structured out-of-band data.
pub(crate) const GMCP: u8 = 201;

/// Options that we support, and options that we accept from the client.
const OURS: [u8; 7] = [ECHO, SUPPRESS_GO_AHEAD, EOR, CHARSET, STATUS, COMPRESS, GMCP];
const THEIRS: [u8; 3] = [TERMINAL_TYPE, WINDOW, CHARSET];

const LINE_MAX: usize = 4_096;
const DATA_MAX: usize = 8_192;
/// Limit on terminal types requested. A client ends its list by repeating the last one.
const TYPES_MAX: usize = 8;

/// The MTTS bit for a screen reader.
const READS_ALOUD: u32 = 64;

/// An event decoded from the client's bytes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum TelnetEvent {
    /// A line, without its terminator.
    Line(String),
    /// The columns of the window.
    Width(u16),
    /// The client uses a screen reader.
    Reader,
    /// Terminal type negotiation is complete.
    Known,
    /// One of our options was enabled or disabled.
    Option(u8, bool),
    /// A package of GMCP, and its data.
    Data(String, String),
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum State {
    #[default]
    Text,
    Return,
    Command,
    Verb(u8),
    Data,
    DataCommand,
}

/// One connection's side of the protocol.
#[derive(Debug, Default)]
pub(crate) struct Telnet {
    state: State,
    line: Vec<u8>,
    data: Vec<u8>,
    /// Options that are enabled or offered, on our side and on the client's.
    ours: BTreeMap<u8, bool>,
    theirs: BTreeMap<u8, bool>,
    types: Vec<Vec<u8>>,
    /// The client has answered our offer of EOR with DO.
    has_records: bool,
    /// Bytes to send.
    pub(crate) replies: Vec<u8>,
}

impl Telnet {
    /// Starts option negotiation: offers our options and requests the client's.
    pub(crate) fn greet(&mut self) {
        for option in [TERMINAL_TYPE, WINDOW] {
            self.theirs.insert(option, true);
            self.replies.extend([IAC, DO, option]);
        }
        for option in [EOR, CHARSET, STATUS, COMPRESS, GMCP] {
            self.offer(option, true);
        }
    }

    /// Enables or disables one of our options.
    pub(crate) fn offer(&mut self, option: u8, on: bool) {
        if self.ours.get(&option).copied().unwrap_or(false) != on {
            self.ours.insert(option, on);
            self.replies.extend([IAC, if on { WILL } else { WONT }, option]);
        }
    }

    /// Decodes received bytes.
    pub(crate) fn take(&mut self, bytes: &[u8]) -> Vec<TelnetEvent> {
        let mut events = Vec::new();
        for &byte in bytes {
            self.take_byte(byte, &mut events);
        }
        events
    }

    fn take_byte(&mut self, byte: u8, events: &mut Vec<TelnetEvent>) {
        match core::mem::take(&mut self.state) {
            State::Return if matches!(byte, b'\n' | 0) => {}
            State::Text | State::Return => self.take_text(byte, events),
            State::Command => match byte {
                // An escaped FF.
                IAC => self.add(IAC),
                DO | DONT | WILL | WONT => self.state = State::Verb(byte),
                SB => {
                    self.data.clear();
                    self.state = State::Data;
                }
                SE..=GA | END_OF_RECORD => {}
                // Not a command: FF was text.
                _ => {
                    self.add(IAC);
                    self.take_text(byte, events);
                }
            },
            State::Verb(verb) => {
                if matches!(byte, b'\r' | b'\n') {
                    // Not an option: both bytes were text at the end of a line.
                    self.line.extend([IAC, verb]);
                    return self.take_text(byte, events);
                }
                self.negotiate(verb, byte, events);
            }
            State::Data => match byte {
                IAC => self.state = State::DataCommand,
                b'\r' | b'\n' if !self.is_open(self.data.first()) => {
                    // No such option is enabled, so this was a line of text.
                    let text = core::mem::take(&mut self.data);
                    for byte in [IAC, SB].into_iter().chain(text) {
                        self.add(byte);
                    }
                    self.take_text(byte, events);
                }
                _ => self.add_data(byte, events),
            },
            State::DataCommand if byte == SE => self.take_data(events),
            State::DataCommand => self.add_data(byte, events),
        }
    }

    /// Appends to a subnegotiation. An oversized one is discarded up to its end, or up to the end
    /// of the line in case it has none.
    fn add_data(&mut self, byte: u8, events: &mut Vec<TelnetEvent>) {
        if self.data.len() < DATA_MAX {
            self.data.push(byte);
        } else if matches!(byte, b'\r' | b'\n') {
            self.data = Vec::new();
            return self.take_text(byte, events);
        }
        self.state = State::Data;
    }

    /// Whether an option is enabled or offered on either side.
    fn is_open(&self, option: Option<&u8>) -> bool {
        let on =
            |options: &BTreeMap<u8, bool>, option| options.get(option).copied().unwrap_or(false);
        option.is_some_and(|option| on(&self.ours, option) || on(&self.theirs, option))
    }

    fn add(&mut self, byte: u8) {
        if self.line.len() < LINE_MAX {
            self.line.push(byte);
        }
    }

    fn take_text(&mut self, byte: u8, events: &mut Vec<TelnetEvent>) {
        match byte {
            IAC => self.state = State::Command,
            b'\r' | b'\n' => {
                if byte == b'\r' {
                    self.state = State::Return;
                }
                let bytes = core::mem::take(&mut self.line);
                let mut line = String::from_utf8_lossy(&bytes).into_owned();
                // A long line may be cut inside a character.
                if bytes.len() == LINE_MAX && line.ends_with(char::REPLACEMENT_CHARACTER) {
                    line.pop();
                }
                events.push(TelnetEvent::Line(line));
            }
            // Character-mode clients leave backspace handling to the server.
            8 | 127 => while self.line.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {},
            _ => self.add(byte),
        }
    }

    /// Replies to an offer or a request but never to a reply, which prevents negotiation loops.
    fn negotiate(&mut self, verb: u8, option: u8, events: &mut Vec<TelnetEvent>) {
        let wants = matches!(verb, DO | WILL);
        let is_ours = matches!(verb, DO | DONT);
        let (known, can) = if is_ours {
            (&mut self.ours, OURS.contains(&option))
        } else {
            (&mut self.theirs, THEIRS.contains(&option))
        };
        let (on, off) = if is_ours { (WILL, WONT) } else { (DO, DONT) };
        let before = known.get(&option).copied();
        if wants && !can {
            if before != Some(false) || (verb, option) == (DO, TIMING_MARK) {
                known.insert(option, false);
                self.replies.extend([IAC, off, option]);
            }
            return;
        }
        known.insert(option, wants);
        if before.unwrap_or(false) != wants {
            self.replies.extend([IAC, if wants { on } else { off }, option]);
        }
        match (is_ours, option, wants) {
            (false, TERMINAL_TYPE, true) if self.types.is_empty() => self.ask_type(),
            (false, TERMINAL_TYPE, false) => events.push(TelnetEvent::Known),
            (true, CHARSET, true) => {
                self.replies.extend([IAC, SB, CHARSET, 1]);
                self.replies.extend(b";UTF-8");
                self.replies.extend([IAC, SE]);
            }
            (true, EOR, _) => self.has_records = wants,
            (true, ..) => events.push(TelnetEvent::Option(option, wants)),
            _ => {}
        }
    }

    fn ask_type(&mut self) {
        self.replies.extend([IAC, SB, TERMINAL_TYPE, 1, IAC, SE]);
    }

    fn take_data(&mut self, events: &mut Vec<TelnetEvent>) {
        let data = core::mem::take(&mut self.data);
        match data[..] {
            _ if data.len() == DATA_MAX => {}
            [WINDOW, high, low, ..] => {
                events.push(TelnetEvent::Width(u16::from_be_bytes([high, low])));
            }
            [TERMINAL_TYPE, 0, ref name @ ..] => {
                let is_last = self.types.last().is_some_and(|last| last == name);
                let text = String::from_utf8_lossy(name);
                let bits =
                    text.strip_prefix("MTTS ").and_then(|bits| bits.trim().parse::<u32>().ok());
                if bits.is_some_and(|bits| bits & READS_ALOUD != 0) {
                    events.push(TelnetEvent::Reader);
                }
                if is_last || bits.is_some() || self.types.len() >= TYPES_MAX {
                    events.push(TelnetEvent::Known);
                } else {
                    self.types.push(name.to_vec());
                    self.ask_type();
                }
            }
            [GMCP, ref rest @ ..] => {
                let text = String::from_utf8_lossy(rest);
                let (package, data) = text.split_once(' ').unwrap_or((&text, ""));
                events.push(TelnetEvent::Data(package.to_owned(), data.to_owned()));
            }
            // The client offers charsets: accept UTF-8 if it is among them.
            [CHARSET, 1, ref rest @ ..] => {
                let list = String::from_utf8_lossy(rest).to_uppercase();
                self.replies.extend([IAC, SB, CHARSET]);
                if list.contains("UTF-8") {
                    self.replies.push(2);
                    self.replies.extend(b"UTF-8");
                } else {
                    self.replies.push(3);
                }
                self.replies.extend([IAC, SE]);
            }
            _ => {}
        }
    }

    /// The end-of-prompt marker, on which some clients display the line.
    pub(crate) fn prompt_end(&self) -> [u8; 2] {
        [IAC, if self.has_records { END_OF_RECORD } else { GA }]
    }
}

/// Encodes a subnegotiation for one of our options.
pub(crate) fn data(option: u8, bytes: &[u8]) -> Vec<u8> {
    let mut data = vec![IAC, SB, option];
    data.extend(escape(bytes));
    data.extend([IAC, SE]);
    data
}

/// Doubles each FF.
pub(crate) fn escape(bytes: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(bytes.len());
    for &byte in bytes {
        escaped.push(byte);
        if byte == IAC {
            escaped.push(IAC);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(events: Vec<TelnetEvent>) -> Vec<String> {
        let line = |event| match event {
            TelnetEvent::Line(line) => Some(line),
            _ => None,
        };
        events.into_iter().filter_map(line).collect()
    }

    #[test]
    fn lines_end_in_every_way() {
        let mut telnet = Telnet::default();
        let events = telnet.take(b"one\r\ntwo\nthree\r\0four\r");
        assert_eq!(lines(events), ["one", "two", "three", "four"]);
        assert_eq!(lines(telnet.take(b"\nlok\x08\x7fook\r\n")), ["look"]);
    }

    #[test]
    fn every_timing_mark_is_answered() {
        let mut telnet = Telnet::default();
        telnet.take(&[IAC, DO, TIMING_MARK].repeat(2));
        assert_eq!(telnet.replies, [IAC, WONT, TIMING_MARK].repeat(2));
    }

    #[test]
    fn a_long_line_is_cut_between_characters() {
        let text = |count| "\u{65e5}".repeat(count);
        let events = Telnet::default().take((text(LINE_MAX) + "\n").as_bytes());
        assert_eq!(lines(events), [text(LINE_MAX / 3)]);
    }

    #[test]
    fn no_letter_freezes_a_line() {
        for bytes in [
            &b"say \xff\r\n"[..],
            b"say \xff\xff\r\n",
            b"say \xd1\x8f\r\n",
            b"say \xff\xfd\r\n",
            b"say \xff\xfa\r\n",
            b"say \xff\xfa\x05abc\r\n",
            b"say \xff\xf0\r\n",
        ] {
            let mut telnet = Telnet::default();
            assert_eq!(lines(telnet.take(bytes)).len(), 1, "{bytes:?}");
            // Feeding one byte at a time gives the same result, including for the next line.
            let each = bytes.iter().flat_map(|byte| telnet.take(&[*byte]));
            assert_eq!(lines(each.collect()).len(), 1, "{bytes:?}");
            assert_eq!(lines(telnet.take(b"look\r\n")), ["look"], "{bytes:?}");
        }
    }

    #[test]
    fn who_answers_every_answer_is_answered_once() {
        let mut telnet = Telnet::default();
        telnet.offer(ECHO, true);
        telnet.take(&[IAC, DO, ECHO]);
        telnet.offer(ECHO, false);
        telnet.replies.clear();
        for _ in 0..1_000 {
            telnet.take(&[IAC, DONT, ECHO]);
            telnet.take(&[IAC, WONT, WINDOW]);
            telnet.take(&[IAC, DO, 99]);
        }
        assert!(telnet.replies.len() <= 6, "{:?}", telnet.replies);
    }

    #[test]
    fn a_subnegotiation_is_bounded_and_an_oversized_one_is_dropped() {
        for filler in [&b"aa"[..], &[IAC, IAC], &[IAC, b'a']] {
            for (end, count) in [(&[IAC, SE][..], 0), (b"\r\n", 1)] {
                let mut telnet = Telnet::default();
                telnet.greet();
                telnet.take(&[IAC, SB, GMCP]);
                assert_eq!(telnet.take(&filler.repeat(4 * DATA_MAX)), []);
                assert_eq!(telnet.data.len(), DATA_MAX);
                assert_eq!(telnet.take(end).len(), count);
                assert_eq!(lines(telnet.take(b"look\r\n")), ["look"]);
            }
        }
    }

    #[test]
    fn prompts_end_with_eor_only_after_the_client_agreed() {
        let mut telnet = Telnet::default();
        telnet.greet();
        assert_eq!(telnet.prompt_end(), [IAC, GA]);
        telnet.take(&[IAC, DO, EOR]);
        assert_eq!(telnet.prompt_end(), [IAC, END_OF_RECORD]);
        telnet.take(&[IAC, DONT, EOR]);
        assert_eq!(telnet.prompt_end(), [IAC, GA]);
    }

    #[test]
    fn a_client_says_what_it_is() {
        let mut telnet = Telnet::default();
        telnet.greet();
        telnet.take(&[IAC, WILL, TERMINAL_TYPE]);
        let answer = |telnet: &mut Telnet, text: &str| {
            let mut bytes = vec![IAC, SB, TERMINAL_TYPE, 0];
            bytes.extend(text.bytes());
            bytes.extend([IAC, SE]);
            telnet.take(&bytes)
        };
        assert_eq!(answer(&mut telnet, "MUDLET"), []);
        assert_eq!(answer(&mut telnet, "XTERM"), []);
        assert_eq!(answer(&mut telnet, "MTTS 77"), [TelnetEvent::Reader, TelnetEvent::Known]);
        let size = telnet.take(&[IAC, SB, WINDOW, 0, 132, 0, 50, IAC, SE]);
        assert_eq!(size, [TelnetEvent::Width(132)]);
        let hello = data(GMCP, b"Core.Hello {\"client\":\"x\"}");
        let expected = TelnetEvent::Data("Core.Hello".to_owned(), "{\"client\":\"x\"}".to_owned());
        assert_eq!(telnet.take(&hello), [expected]);
    }

    #[test]
    fn utf_8_is_agreed_on_with_and_without_a_space() {
        for list in ["; UTF-8;ISO-8859-1", ";US-ASCII;UTF-8"] {
            let mut telnet = Telnet::default();
            telnet.take(&[IAC, WILL, CHARSET]);
            telnet.replies.clear();
            let mut request = vec![1];
            request.extend(list.bytes());
            telnet.take(&data(CHARSET, &request));
            let mut accepted = vec![2];
            accepted.extend(b"UTF-8");
            assert_eq!(telnet.replies, data(CHARSET, &accepted));
        }
        let mut telnet = Telnet::default();
        telnet.take(&[IAC, WILL, CHARSET]);
        telnet.take(&data(CHARSET, &[1]));
        assert_eq!(
            lines(telnet.take("say \u{28ff} \u{e9}\r\n".as_bytes())),
            ["say \u{28ff} \u{e9}"]
        );
    }
}
