//! Raw setting values from a file, a variable or a flag, and their conversion to other types.

use dfs_transport::address::HostAddress;
use std::str::FromStr;

/// The value of a setting, as read from a file, an environment variable or a flag.
pub enum Value {
    /// A string, an integer or a boolean. Environment variables and flags are always strings.
    Text(String),
    /// A list of strings from a settings file.
    List(Vec<String>),
    /// Any other TOML value, as text. No setting accepts such a value.
    Other(String),
}

impl Value {
    /// Converts a TOML value from a settings file.
    pub fn from_toml(value: toml::Value) -> Value {
        match value {
            toml::Value::String(text) => Value::Text(text),
            toml::Value::Integer(number) => Value::Text(number.to_string()),
            toml::Value::Boolean(flag) => Value::Text(flag.to_string()),
            toml::Value::Array(items) => {
                let texts = items
                    .iter()
                    .map(|item| item.as_str().map(str::to_owned))
                    .collect::<Option<Vec<_>>>();
                match texts {
                    Some(texts) => Value::List(texts),
                    None => Value::Other(toml::Value::Array(items).to_string()),
                }
            }
            other => Value::Other(other.to_string()),
        }
    }

    /// Returns the value on one line, for error messages.
    pub fn to_line(&self) -> String {
        match self {
            Value::Text(text) | Value::Other(text) => text.replace('\n', " "),
            Value::List(items) => items.join(", "),
        }
    }

    /// Returns a string, integer or boolean as text, or `None` for other kinds of values.
    pub fn text(&self) -> Option<&str> {
        if let Value::Text(text) = self { Some(text) } else { None }
    }

    /// Parses the text as a `T`, ignoring surrounding spaces. Returns `None` if it is invalid.
    pub fn parse<T: FromStr>(&self) -> Option<T> {
        self.text()?.trim().parse().ok()
    }

    /// Parses each item of a list or of a comma-separated string. Returns `None` if one is invalid.
    pub fn items<T>(&self, parse: impl Fn(&str) -> Option<T>) -> Option<Vec<T>> {
        match self {
            Value::List(items) => items.iter().map(|item| parse(item.trim())).collect(),
            _ => self.text()?.split(',').map(|item| parse(item.trim())).collect(),
        }
    }

    /// Parses addresses from a list or from a comma-separated string.
    ///
    /// Returns `None` if the list is empty, or if any address is invalid, is a wildcard or has
    /// port 0.
    pub fn addresses(&self) -> Option<Vec<HostAddress>> {
        let is_usable = |address: &HostAddress| match address {
            HostAddress::Ip(ip) => super::is_reachable(ip),
            // Host names are accepted without resolving them.
            _ => true,
        };

        let addresses = self.items(|item| item.parse().ok().filter(is_usable))?;
        if addresses.is_empty() { None } else { Some(addresses) }
    }
}
