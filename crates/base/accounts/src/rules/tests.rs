use super::*;

fn catalogue() -> Catalogue {
    let names = ["get", "set", "del", "select", "client", "client|id", "client|kill", "x.y"];
    let own = |name| Categories::of_command(name).or_else(|| Categories::of_name(b"write"));
    Catalogue::new(names.map(|name| (name, own(name).unwrap())))
}

fn user(rules: &str) -> (Catalogue, User) {
    let catalogue = catalogue();
    let mut user = User::new(&catalogue);
    for rule in merge(words(rules.as_bytes())).unwrap() {
        user.set(&catalogue, &rule).unwrap_or_else(|error| panic!("{rules}: {error}"));
    }
    (catalogue, user)
}

fn may(rules: &str, command: &str, arguments: &[&str], access: Access) -> Result<(), Denied> {
    let (catalogue, user) = user(rules);
    let command = catalogue.find(command.as_bytes()).unwrap().unwrap();
    let keys: Vec<_> =
        arguments.iter().enumerate().map(|(at, key)| (at + 1, key.as_bytes(), access)).collect();
    user.check(&Asked {
        databases: Databases::NONE,
        command,
        first_argument: arguments.first().map(|it| it.as_bytes()),
        keys: &keys,
    })
}

#[test]
fn rules_allow_what_redis_allows() {
    let (read, write, both) = (Access::READ, Access::WRITE, Access::BOTH);
    for (rules, command, keys, access, expected) in [
        ("", "get", &["a"][..], read, Err(Denied::Command)),
        ("+get", "get", &["a"], read, Err(Denied::Key(1))),
        ("+get ~a*", "get", &["ab", "b"], read, Err(Denied::Key(2))),
        ("+@read ~a*", "get", &["ab"], read, Ok(())),
        ("+@all -@write allkeys", "set", &["a"], write, Err(Denied::Command)),
        ("+@all -@write +set allkeys", "set", &["a"], write, Ok(())),
        ("+@all %R~a", "get", &["a"], read, Ok(())),
        ("+@all %R~a", "set", &["a"], write, Err(Denied::Key(1))),
        ("+@all %R~a %w~a", "set", &["a"], both, Ok(())),
        ("+@all %R~a* %W~*", "set", &["a"], both, Err(Denied::Key(1))),
        ("+get ~a (+set ~b)", "set", &["b"], write, Ok(())),
        ("+get ~a (+set ~b)", "set", &["a"], write, Err(Denied::Key(1))),
        ("+get ~a (+set ~b) clearselectors", "set", &["b"], write, Err(Denied::Command)),
        ("+client -client|kill", "client|id", &[], read, Ok(())),
        ("+client -client|kill", "client|kill", &[], read, Err(Denied::Command)),
        ("+select|0 allkeys", "select", &["0"], Access::NONE, Ok(())),
        ("+select|0 allkeys", "select", &["1"], Access::NONE, Err(Denied::Command)),
        ("+select|0 -select allkeys", "select", &["0"], read, Err(Denied::Command)),
        ("+x.y allkeys", "x.y", &["0"], both, Ok(())),
    ] {
        assert_eq!(may(rules, command, keys, access), expected, "{rules}: {command} {keys:?}");
    }
}

#[test]
fn a_user_describes_itself_with_rules_that_make_it_again() {
    for (rules, text) in [
        ("", "off sanitize-payload resetchannels -@all"),
        ("on nopass allkeys allchannels +@all", "on nopass sanitize-payload ~* &* +@all"),
        (
            "~a %R~b %w~b %W~c &x +GET -@Write",
            "off sanitize-payload ~a ~b %W~c resetchannels &x -@all +get -@write",
        ),
        (
            "+client|id +client -client|kill",
            "off sanitize-payload resetchannels -@all +client -client|kill",
        ),
        ("+hset +hset -hset", "off sanitize-payload resetchannels -@all -hset"),
        (
            "+select|0 (~a +get)",
            "off sanitize-payload resetchannels -@all +select|0 (~a resetchannels -@all +get)",
        ),
    ] {
        let (catalogue, user) = user(rules);
        assert_eq!(user.to_string(), text, "{rules}");
        assert_eq!(User::parse(&catalogue, text.as_bytes()), user, "{rules}");
    }
    let catalogue = catalogue();
    assert!(User::anybody(&catalogue).is_unrestricted());
    let later = User::parse(&catalogue, b"on +get +later.command ~a");
    assert_eq!(later.to_string(), "on sanitize-payload ~a resetchannels -@all +get");
}

#[test]
fn wrong_rules_are_told_apart() {
    for (rules, rule, error) in [
        ("", "+nosuch", RuleError::Unknown),
        ("", "-nosuch", RuleError::Unknown),
        ("", "+@nosuch", RuleError::Unknown),
        ("", "+client|nosuch", RuleError::Unknown),
        ("", "+select|", RuleError::Syntax),
        ("", "+client|id|x", RuleError::FirstArgument),
        ("", "nonsense", RuleError::Syntax),
        ("", "%X~a", RuleError::Syntax),
        ("", "%~a", RuleError::Syntax),
        ("", "~a b", RuleError::Syntax),
        ("allkeys", "~a", RuleError::AllKeys),
        ("allchannels", "&a", RuleError::AllChannels),
        ("", "(+get ~a +nosuch)", RuleError::Unknown),
    ] {
        let (catalogue, mut user) = user(rules);
        let before = user.clone();
        assert_eq!(user.set(&catalogue, rule.as_bytes()), Err(error), "{rule}");
        assert_eq!(user, before, "{rule}");
    }
    assert_eq!(merge(words(b"on (+get ~a")), Err(b"(+get".to_vec()));
}

#[test]
fn a_prefix_is_covered_by_patterns_with_an_open_end() {
    for (rules, prefix, covers) in [
        ("+get ~*", "", true),
        ("+get ~a:*", "a:", true),
        ("+get ~a:*", "a:b", true),
        ("+get ~a:*", "a", false),
        ("+get ~a:?*", "a:", false),
        ("+get ~a:", "a:", false),
        (r"+get ~a\*", "a*", false),
        ("+get %W~*", "a", false),
        ("~*", "a", false),
    ] {
        let (catalogue, user) = user(rules);
        let get = catalogue.find(b"get").unwrap().unwrap();
        assert_eq!(
            user.covers(&Asked::command(get), prefix.as_bytes(), Access::READ),
            covers,
            "{rules} {prefix}"
        );
    }
}

#[test]
fn a_later_rule_undoes_an_earlier_one() {
    let disabled = "off sanitize-payload resetchannels -@all";
    for (rules, text) in [
        ("on off", disabled),
        ("nopass resetpass", disabled),
        ("on nopass +get ~a &b reset", disabled),
        ("skip-sanitize-payload sanitize-payload", disabled),
        ("skip-sanitize-payload", "off skip-sanitize-payload resetchannels -@all"),
        ("allkeys resetkeys ~b", "off sanitize-payload ~b resetchannels -@all"),
        ("%RW~a %WR~b %R~c", "off sanitize-payload ~a ~b %R~c resetchannels -@all"),
        ("&a &a &b", "off sanitize-payload resetchannels &a &b -@all"),
    ] {
        assert_eq!(user(rules).1.to_string(), text, "{rules}");
    }
    let (catalogue, mut user) = user("on");
    let before = user.clone();
    assert_eq!(user.set(&catalogue, b""), Ok(()));
    assert_eq!(user, before);
}

#[test]
fn only_a_user_with_every_permission_is_unrestricted() {
    for (rules, expected) in [
        ("allkeys allchannels +@all", true),
        ("allkeys", false),
        ("allkeys allchannels", false),
        ("+@all", false),
        ("allkeys +@all", false),
        ("allkeys allchannels +@all -get", false),
        ("+get (allkeys allchannels +@all)", true),
    ] {
        assert_eq!(user(rules).1.is_unrestricted(), expected, "{rules}");
    }
}

#[test]
fn a_subcommand_that_is_none_here_is_a_first_argument() {
    let names = ["command", "get"];
    let catalogue = Catalogue::new(names.map(|it| (it, Categories::of_command(it).unwrap())));
    let mut user = User::new(&catalogue);
    assert_eq!(user.set(&catalogue, b"+command|info"), Ok(()));
    let command = catalogue.find(b"command").unwrap().unwrap();
    let may = |argument: &str| {
        user.check(&Asked {
            databases: Databases::NONE,
            command,
            first_argument: Some(argument.as_bytes()),
            keys: &[],
        })
    };
    assert_eq!(may("info"), Ok(()));
    assert_eq!(may("count"), Err(Denied::Command));
}

#[test]
fn a_user_has_a_bounded_number_of_passwords() {
    let hash = |at: usize| {
        let letter = char::from(b'A' + u8::try_from(at).unwrap());
        let (salt, rest) = ("A".repeat(22), "A".repeat(42));
        format!("$argon2id-sha256$v=19$m=64,t=1,p=1${salt}${letter}{rest}")
    };
    let (catalogue, mut user) = user("nopass");
    for at in 0..PASSWORDS_MAX {
        assert_eq!(user.add_password(&hash(at)), Ok(()));
        assert_eq!(user.add_password(&hash(0)), Ok(()));
        assert_eq!(user.passwords.len(), at + 1);
    }
    assert!(!user.needs_no_password);
    assert_eq!(user.add_password(&hash(PASSWORDS_MAX)), Err(RuleError::TooMany));
    let limits = format!(
        "a user has at most {PASSWORDS_MAX} passwords and {} KiB of rules",
        RULES_BYTES_MAX / 1024
    );
    assert_eq!(RuleError::TooMany.to_string(), limits);
    assert_eq!(user.add_password("secret"), Err(RuleError::Hash));
    assert_eq!(User::parse(&catalogue, &user.describe()), user);
    assert_eq!(user.set(&catalogue, b"resetpass"), Ok(()));
    assert!(user.passwords.is_empty());
}

/// A catalogue in which `debug` has subcommands and `command` has none, as in the server.
fn mixed_catalogue() -> Catalogue {
    let names = "get scan select flushall command debug debug|sleep client client|id";
    let categories = |name| Categories::of_command(name).unwrap_or_default();
    Catalogue::new(names.split(' ').map(|name| (name, categories(name))))
}

#[test]
fn any_accepted_rules_survive_storage_unchanged() {
    let catalogue = mixed_catalogue();
    let words: Vec<_> = "~tmp(1) ~) ~(a ~a* %R~* %W~* %RW~* allkeys resetkeys &c) &( &* +@all -@all \
        +@read -@slow +get -get -flushall +select|0) +select|(X -select +command|info -command|info \
        +command +debug|object -debug|object +debug|sleep -debug +client|id -client on reset"
        .split(' ')
        .collect();
    let mut prng = stdx::Prng::from_seed(28);
    let mut below = |bound: usize| prng.index(bound);
    for _ in 0..3_000 {
        let (mut user, mut accepted) = (User::new(&catalogue), Vec::new());
        for _ in 0..6 {
            let several: Vec<_> = (0..=below(4)).map(|_| words[below(words.len())]).collect();
            let rule = match below(4) {
                0 => format!("({})", several.join(" ")),
                1 => several.join(" "),
                _ => several[0].to_owned(),
            };
            if user.set(&catalogue, rule.as_bytes()).is_ok() {
                accepted.push(rule);
            }
        }
        let stored = User::parse(&catalogue, &user.describe());
        assert_eq!(stored, user, "{accepted:?}");
    }
}

#[test]
fn a_parenthesis_in_a_pattern_does_not_end_its_selector() {
    let catalogue = mixed_catalogue();
    let text = "on sanitize-payload ~* resetchannels -@all +get \
        (~tmp(1) resetchannels +@all -flushall)";
    let user = User::parse(&catalogue, text.as_bytes());
    assert_eq!(user.to_string(), text);
    let scan = catalogue.find(b"scan").unwrap().unwrap();
    let may_list = |key: &[u8]| user.may_list(scan, Databases::NONE, key);
    assert!(may_list(b"tmp(1)") && !may_list(b"other"));
}

#[test]
fn rules_about_subcommands_outside_the_catalogue_are_accepted_and_enforced() {
    let catalogue = mixed_catalogue();
    let mut user = User::anybody(&catalogue);
    for rule in ["+debug|object", "-debug|jmap", "+client|pause", "-command|docs"] {
        assert_eq!(user.set(&catalogue, rule.as_bytes()), Ok(()), "{rule}");
    }
    assert!(!user.is_unrestricted());
    let check = |argument: &str| {
        user.check(&Asked {
            databases: Databases::NONE,
            command: catalogue.find(b"command").unwrap().unwrap(),
            first_argument: Some(argument.as_bytes()),
            keys: &[],
        })
    };
    assert_eq!(check("DOCS"), Err(Denied::Command));
    assert_eq!(check("count"), Ok(()));
}

#[test]
fn reading_unnamed_keys_needs_the_selector_that_allows_the_named_ones() {
    for (rules, expected) in [
        ("+set ~out %R~*", true),
        ("(+set ~out %R~*)", true),
        ("+set ~out", false),
        ("+set ~out (+set %R~*)", false),
    ] {
        let (catalogue, user) = user(rules);
        let asked = Asked {
            databases: Databases::NONE,
            command: catalogue.find(b"set").unwrap().unwrap(),
            first_argument: None,
            keys: &[(1, b"out", Access::WRITE)],
        };
        assert_eq!(user.check(&asked), Ok(()));
        assert_eq!(user.may_read_any_key(&asked), expected, "{rules}");
    }
}
