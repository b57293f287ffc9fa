//! The `#!lua` line of scripts and libraries.

/// The flags that a script or function declares. Only `no-writes` and `allow-oom` have an effect.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Flags(u8);

impl Flags {
    const NAMES: [&str; 5] =
        ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

    /// Returns true if the script promises not to write.
    #[must_use]
    pub const fn no_writes(self) -> bool {
        self.0 & 1 != 0
    }

    /// Returns true if the script may add data on a full disk.
    #[must_use]
    pub const fn allows_oom(self) -> bool {
        self.0 & 2 != 0
    }

    /// The names of the flags.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let names = Self::NAMES.into_iter().enumerate();
        names.filter_map(move |(bit, name)| (self.0 & 1 << bit != 0).then_some(name))
    }

    pub(crate) fn with(self, name: &str) -> Option<Self> {
        let bit = Self::NAMES.iter().position(|it| *it == name)?;
        Some(Self(self.0 | 1 << bit))
    }
}

/// Splits off the first line. The rest keeps the line end, so that line numbers stay right.
fn split(source: &[u8]) -> Option<(String, &[u8])> {
    let (line, code) = source.split_at(source.iter().position(|it| *it == b'\n')?);
    Some((String::from_utf8_lossy(&line[2..]).into_owned(), code))
}

/// The flags of a script, if it has a header, and its code.
pub(crate) fn script(source: &[u8]) -> Result<(Option<Flags>, &[u8]), String> {
    if !source.starts_with(b"#!") {
        return Ok((None, source));
    }
    let (line, code) = split(source).ok_or("ERR Invalid script shebang")?;
    let (engine, options) = line.split_once(char::is_whitespace).unwrap_or((&line, ""));
    if engine != "lua" {
        return Err(format!("ERR Unexpected engine in script shebang: #!{engine}"));
    }
    let mut flags = Flags::default();
    for option in options.split_whitespace() {
        let Some(names) = option.strip_prefix("flags=") else {
            return Err(format!("ERR Unknown lua shebang option: {option}"));
        };
        for name in names.split_terminator(',') {
            let unknown = || format!("ERR Unexpected flag in script shebang: {name}");
            flags = flags.with(name).ok_or_else(unknown)?;
        }
    }
    Ok((Some(flags), code))
}

/// A function library, split at its first line.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LibraryHeader<'a> {
    /// The name of the library.
    pub name: String,
    pub(crate) code: &'a [u8],
}

pub(crate) const BAD_NAME: &str = "names can only contain letters, numbers, or underscores(_) and \
    must be at least one character long";

pub(crate) fn is_name(name: &str) -> bool {
    let is_allowed = |it: u8| it.is_ascii_alphanumeric() || it == b'_';
    !name.is_empty() && name.bytes().all(is_allowed)
}

impl<'a> LibraryHeader<'a> {
    /// Reads the first line of a library.
    ///
    /// # Errors
    ///
    /// The text of the error reply, if the line is missing or invalid.
    pub fn parse(source: &'a [u8]) -> Result<Self, String> {
        if !source.starts_with(b"#!") {
            return Err("ERR Missing library metadata".to_owned());
        }
        let (line, code) = split(source).ok_or("ERR Invalid library metadata")?;
        let (engine, options) = line.split_once(char::is_whitespace).unwrap_or((&line, ""));
        let mut name = None;
        for option in options.split_whitespace() {
            let value = option.split_once('=');
            let Some((_, value)) = value.filter(|it| it.0.eq_ignore_ascii_case("name")) else {
                return Err(format!("ERR Invalid metadata value given: {option}"));
            };
            if name.replace(value.trim_matches(['"', '\''])).is_some() {
                return Err(
                    "ERR Invalid metadata value, name argument was given multiple times".to_owned()
                );
            }
        }
        let name = name.ok_or("ERR Library name was not given")?.to_owned();
        if !is_name(&name) {
            return Err(format!("ERR Library {BAD_NAME}"));
        }
        if !engine.eq_ignore_ascii_case("lua") {
            return Err(format!("ERR Engine '{engine}' not found"));
        }
        Ok(Self { name, code })
    }
}
