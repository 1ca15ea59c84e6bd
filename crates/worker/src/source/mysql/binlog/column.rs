//! Reads the definition of a column, in an `ALTER TABLE` or in the output of `SHOW CREATE TABLE`.

use super::tokens::{Token, Tokens};

const REAL_AS_FLOAT: u64 = 1;

/// Patterns for [`Tokens::eat`], each with the name by which the server calls that type. The first match counts.
const SYNONYMS: [(&str, &str); 16] = [
    ("CHAR|CHARACTER|NCHAR VARYING|VARCHAR", "varchar"),
    ("NVARCHAR|VARCHARACTER", "varchar"),
    ("CHARACTER|NCHAR", "char"),
    ("LONG VARBINARY", "mediumblob"),
    ("LONG VARCHAR", "mediumtext"),
    ("LONG CHAR|CHARACTER VARYING", "mediumtext"),
    ("LONG", "mediumtext"),
    ("BOOL|BOOLEAN|INT1", "tinyint"),
    ("INT2", "smallint"),
    ("INT3|MIDDLEINT", "mediumint"),
    ("INT4|INTEGER", "int"),
    ("INT8", "bigint"),
    ("DEC|FIXED|NUMERIC", "decimal"),
    ("FLOAT4", "float"),
    ("DOUBLE PRECISION", "double"),
    ("FLOAT8", "double"),
];
/// `SERIAL` numbers the rows. The others follow the first word of what is no column, as in `PRIMARY KEY`.
const NO_TYPES: &str = "SERIAL|KEY|VERSIONING|FOR";
/// The attributes that have no effect on the values of existing rows. The first match counts.
const NEUTRAL: [&str; 4] = [
    "UNIQUE KEY",
    "UNIQUE|SIGNED|VISIBLE|INVISIBLE|ENFORCED",
    "NOT ENFORCED|SECONDARY",
    "COMPRESSED = zlib",
];
/// Likewise, but a value follows.
const NEUTRAL_WITH_VALUE: [&str; 3] = [
    "COMMENT|CHECK|COLUMN_FORMAT|STORAGE|SRID|REF_SYSTEM_ID",
    "ENGINE_ATTRIBUTE|SECONDARY_ENGINE_ATTRIBUTE",
    "ON UPDATE",
];

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Column {
    pub(super) name: String,
    pub(super) kind: Type,
    pub(super) collation: Collation,
    pub(super) nulls: Nulls,
    /// It has a default other than NULL.
    has_default: bool,
    pub(super) is_auto_increment: bool,
    /// It has `FIRST` or `AFTER`.
    pub(super) is_moved: bool,
}

/// Equal for all spellings of a type.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Type {
    pub(super) name: String,
    /// The length, precision and scale, or the labels.
    pub(super) arguments: Vec<String>,
    is_unsigned: bool,
}

/// What a column or a table says about its text, in lower case.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Collation {
    pub(super) charset: Option<String>,
    /// The collation's name without its character set, such as `general_ci`.
    pub(super) order: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Nulls {
    Allowed,
    Refused,
    /// They are allowed, unless the column is in the primary key.
    Unstated,
    /// Without `explicit_defaults_for_timestamp`, a `TIMESTAMP` refuses them and has a default.
    Unknown,
}

impl Column {
    /// Returns `None` for a generated column, a new primary key, and whatever else it does not know.
    pub(super) fn parse(
        mut tokens: Tokens<'_>,
        sql_mode: u64,
        has_plain_timestamps: bool,
    ) -> Option<Self> {
        let name = tokens.identifier()?.to_owned();
        let is_national = tokens.eat("NATIONAL") || tokens.starts_with("NCHAR|NVARCHAR");
        let kind = Type::parse(&mut tokens, sql_mode)?;
        let mut column = Self {
            name,
            collation: Collation {
                charset: is_national.then(|| "utf8mb3".to_owned()),
                order: None,
            },
            nulls: if kind.name == "timestamp" && !has_plain_timestamps {
                Nulls::Unknown
            } else {
                Nulls::Unstated
            },
            kind,
            has_default: false,
            is_auto_increment: false,
            is_moved: false,
        };
        // A new partitioning follows the last clause without a comma.
        while !tokens.0.is_empty() && !tokens.starts_with("PARTITION|REMOVE") {
            column.read_attribute(&mut tokens)?;
        }
        Some(column)
    }

    /// Whether the existing rows get NULL if the column is added.
    pub(super) fn begins_as_null(&self) -> bool {
        !self.may_refuse_nulls() && !self.has_default
    }

    pub(super) fn may_refuse_nulls(&self) -> bool {
        matches!(self.nulls, Nulls::Refused | Nulls::Unknown) || self.is_auto_increment
    }

    fn read_attribute(&mut self, tokens: &mut Tokens<'_>) -> Option<()> {
        if tokens.eat("NOT NULL") {
            self.nulls = Nulls::Refused;
        } else if tokens.eat("NULL") {
            // The servers disagree on a column that says both.
            self.nulls = (self.nulls != Nulls::Refused).then_some(Nulls::Allowed)?;
        } else if tokens.eat("DEFAULT") {
            self.has_default |= !(tokens.starts_with("NULL") || tokens.starts_with("( NULL )"));
            skip_value(tokens)?;
        } else if tokens.eat("AUTO_INCREMENT") {
            self.is_auto_increment = true;
        } else if tokens.eat("UNSIGNED|ZEROFILL") {
            self.kind.is_unsigned = true;
        } else if tokens.eat("FIRST") {
            self.is_moved = true;
        } else if tokens.eat("AFTER") {
            self.is_moved = true;
            tokens.identifier()?;
        } else if tokens.eat("CONSTRAINT") {
            if !tokens.starts_with("CHECK|REFERENCES") {
                tokens.identifier()?;
            }
        } else if tokens.eat("REFERENCES") {
            skip_reference(tokens);
        } else if NEUTRAL_WITH_VALUE.iter().any(|it| tokens.eat(it)) {
            skip_value(tokens)?;
        } else if !(NEUTRAL.iter().any(|it| tokens.eat(it)) || tokens.eat("COMPRESSED")) {
            self.collation.read_attribute(tokens)?;
        }
        Some(())
    }
}

impl Type {
    fn parse(tokens: &mut Tokens<'_>, sql_mode: u64) -> Option<Self> {
        if tokens.starts_with(NO_TYPES) {
            return None;
        }
        let name = match SYNONYMS.iter().find(|(pattern, _)| tokens.eat(pattern)) {
            Some((_, name)) => (*name).to_owned(),
            None => match tokens.identifier()?.to_lowercase().as_str() {
                "real" if sql_mode & REAL_AS_FLOAT != 0 => "float".to_owned(),
                "real" => "double".to_owned(),
                name => name.to_owned(),
            },
        };
        let mut arguments = Vec::new();
        for argument in tokens.parentheses().into_iter().flat_map(Tokens::list) {
            arguments.push(argument.0.iter().map(Token::to_string).collect());
        }
        let defaults: &[&str] = match name.as_str() {
            "decimal" => &["10", "0"],
            "char" | "binary" | "bit" => &["1"],
            "datetime" | "time" | "timestamp" => &["0"],
            "year" => &["4"],
            // Their argument is only a display width.
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" => {
                arguments.clear();
                &[]
            }
            _ => &[],
        };
        let missing = defaults.iter().skip(arguments.len());
        arguments.extend(missing.map(|it| (*it).to_owned()));
        Some(Self {
            name,
            arguments,
            is_unsigned: false,
        })
    }

    pub(super) fn has_charset(&self) -> bool {
        let name = self.name.as_str();
        name.ends_with("char") || name.ends_with("text") || matches!(name, "enum" | "set")
    }

    /// The most characters or bytes of a `VARCHAR` or a `VARBINARY`.
    pub(super) fn max_length(&self) -> Option<u64> {
        match (self.name.as_str(), self.arguments.as_slice()) {
            ("varchar" | "varbinary", [length]) => length.parse().ok(),
            _ => None,
        }
    }
}

impl Collation {
    /// Returns `None` unless the tokens begin with a character set or a collation.
    pub(super) fn read_attribute(&mut self, tokens: &mut Tokens<'_>) -> Option<()> {
        if tokens.eat("CHARSET") || tokens.eat("CHAR|CHARACTER SET") {
            self.set_charset(&name(tokens)?);
        } else if tokens.eat("COLLATE") {
            let name = name(tokens)?;
            match name.split_once('_') {
                // MariaDB has these for several character sets.
                Some(("uca1400", _)) => self.order = Some(name),
                Some((charset, order)) => {
                    self.set_charset(charset);
                    self.order = Some(order.to_owned());
                }
                None => self.set_charset(&name),
            }
        } else if tokens.eat("BINARY") {
            self.order = Some("bin".to_owned());
        } else {
            let short = [("ASCII", "latin1"), ("UNICODE", "ucs2"), ("BYTE", "binary")];
            let (_, charset) = short.into_iter().find(|(word, _)| tokens.eat(word))?;
            self.set_charset(charset);
        }
        Some(())
    }

    fn set_charset(&mut self, name: &str) {
        self.charset = Some(if name == "utf8" { "utf8mb3" } else { name }.to_owned());
    }
}

/// Reads the name of a character set or a collation.
fn name(tokens: &mut Tokens<'_>) -> Option<String> {
    tokens.eat("=");
    let (Token::Word(name) | Token::Quoted(name) | Token::Text(name)) =
        tokens.0.split_off_first()?
    else {
        return None;
    };
    Some(name.to_lowercase())
}

/// Skips a literal, the call of a function, or an expression in parentheses.
fn skip_value(tokens: &mut Tokens<'_>) -> Option<()> {
    while tokens.eat("=|+|-|.") {}
    if !tokens.starts_with("(") {
        tokens.0.split_off_first()?;
    }
    tokens.parentheses();
    // A literal can have several tokens, as `1.5e-3` and `_utf8mb4 'a' 'b'` do.
    let continues = |token: &Token| match token {
        Token::Word(word) => word.starts_with(|c: char| c.is_ascii_digit()),
        Token::Text(_) => true,
        Token::Quoted(_) | Token::Sign(_) => token.is("+|-|."),
    };
    while tokens.0.first().is_some_and(continues) {
        tokens.0.split_off_first();
    }
    Some(())
}

/// Skips what follows `REFERENCES`.
fn skip_reference(tokens: &mut Tokens<'_>) {
    tokens.identifier();
    if tokens.eat(".") {
        tokens.identifier();
    }
    tokens.parentheses();
    let options = [
        "MATCH FULL|PARTIAL|SIMPLE",
        "ON DELETE|UPDATE RESTRICT|CASCADE",
        "ON DELETE|UPDATE SET NULL|DEFAULT",
        "ON DELETE|UPDATE NO ACTION",
    ];
    while options.iter().any(|it| tokens.eat(it)) {}
}
