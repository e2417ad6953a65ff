//! The value of `share.auto.offset.reset`.

use std::time::Duration;

/// Where a share group starts in a partition that it has not read before.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum StartRule {
    Latest,
    Earliest,
    Ago(Duration),
}

impl StartRule {
    /// Reads `latest`, `earliest`, or `by_duration:` with a duration of ISO 8601, such as `P1DT2H`.
    ///
    /// Stored values can have a sign on each part, as Java allows, or a fraction of a day. `jiff` refuses both.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let Some(duration) = text.strip_prefix("by_duration:") else {
            return [("latest", Self::Latest), ("earliest", Self::Earliest)]
                .iter()
                .find(|it| it.0 == text)
                .map(|it| it.1);
        };
        let duration = duration.to_ascii_uppercase();
        let rest = duration.strip_prefix('P')?;
        let (days, time) = rest.split_once('T').unwrap_or((rest, ""));
        let mut seconds = None;
        for (mut part, units) in
            [(days, &[('D', 86_400.0)][..]), (time, &[('H', 3600.0), ('M', 60.0), ('S', 1.0)])]
        {
            for (letter, unit) in units {
                if let Some((number, after)) = part.split_once(*letter) {
                    seconds = Some(seconds.unwrap_or(0.0) + number.parse::<f64>().ok()? * unit);
                    part = after;
                }
            }
            part.is_empty().then_some(())?;
        }
        Duration::try_from_secs_f64(seconds?).ok().map(Self::Ago)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_a_word_or_a_duration() {
        assert_eq!(
            StartRule::parse("by_duration:P1DT2H0.5S"),
            Some(StartRule::Ago(Duration::from_millis(93_600_500)))
        );
        for (text, minutes) in [("PT1H-30M", 30), ("P0.5D", 720), ("pt+90m", 90)] {
            let expected = StartRule::Ago(Duration::from_mins(minutes));
            assert_eq!(StartRule::parse(&format!("by_duration:{text}")), Some(expected), "{text}");
        }
        for wrong in [
            "none",
            "by_duration:",
            "by_duration:P",
            "by_duration:P1M",
            "by_duration:PT-1S",
            "by_duration:1H",
        ] {
            assert_eq!(StartRule::parse(wrong), None, "{wrong}");
        }
    }
}
