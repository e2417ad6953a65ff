//! Reads the `search_path` of a URL. `schema` decides which of its schemas has the cluster.

pub(super) const DEFAULT_SCHEMA: &str = "ottla";

pub(super) struct SearchPath {
    /// At least one.
    pub(super) schemas: Vec<String>,
    /// Whether it is from `options`, which was ignored when an old cluster was created.
    pub(super) was_ignored: bool,
}

impl SearchPath {
    pub(super) fn new(parameter: Option<&str>, options: &str) -> Self {
        let path = parameter.map(String::from).or_else(|| in_options(options)).unwrap_or_default();
        let name = |entry: &str| match entry.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
            Some(quoted) => quoted.to_owned(),
            None => entry.to_ascii_lowercase(),
        };
        // Brokers and commands with different roles must find the same cluster.
        let is_usable = |it: &String| !it.is_empty() && it != "$user" && !it.starts_with("pg_");
        let mut schemas = Vec::from_iter(path.split(',').map(str::trim).map(name).filter(is_usable));
        if schemas.is_empty() {
            schemas.push(DEFAULT_SCHEMA.into());
        }
        Self { schemas, was_ignored: parameter.is_none() }
    }
}

/// The last value in the server's arguments. Spaces separate them, and a backslash makes the next character plain.
fn in_options(options: &str) -> Option<String> {
    let mut words = vec![String::new()];
    let mut chars = options.chars();
    while let Some(char) = chars.next() {
        match char {
            '\\' => words.last_mut()?.extend(chars.next()),
            _ if char.is_ascii_whitespace() => words.push(String::new()),
            _ => words.last_mut()?.push(char),
        }
    }
    words.iter().rev().find_map(|word| {
        let (name, value) =
            word.strip_prefix("--").or(word.strip_prefix("-c")).unwrap_or(word).split_once('=')?;
        name.replace('-', "_").eq_ignore_ascii_case("search_path").then(|| value.into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spelling_counts() {
        for (options, expected) in [
            ("-c jit=off", "ottla"),
            ("-csearch_path=Staging", "staging"),
            ("-c search_path=a  --Search-Path=b -c jit=off", "b"),
            (r#"-c search_path="$user",\ "Shop",pg_catalog,public"#, "Shop public"),
            (r"-c application_name=a\ search_path=b", "ottla"),
        ] {
            assert_eq!(SearchPath::new(None, options).schemas.join(" "), expected);
        }
        assert_eq!(SearchPath::new(Some("a"), "-csearch_path=b").schemas, ["a"]);
    }
}
