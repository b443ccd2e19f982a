//! `knot space generations`, `usage` and `agent-command`.

use serde_json::json;

use super::client::ApiResponse;
use super::context::Context;
use super::failure::Failure;
use super::text::{bytes, details, table};
use knot_api::{Generations, Observed, Space, SpaceUsage, UsageSample, routes};

/// Maximum width of a chart, in characters.
const CHART_WIDTH: usize = 48;
/// Bars of a chart, from zero to the maximum.
const BARS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Prints the shell command that starts the agent of a space on platform `manual`.
pub(crate) async fn agent_command(context: &Context, name: &str) -> Result<(), Failure> {
    let client = context.client()?;
    let line = client.text(&routes::GET_AGENT_COMMAND.at([name])).await?;
    if let Ok(ApiResponse { value: space, .. }) =
        client.get::<Space>(&routes::GET_SPACE.at([name])).await
        && (space.enterable || matches!(space.observed, Observed::Running | Observed::Stopping))
    {
        eprintln!(
            "knot: warning: this command works once, and has been used: for a new one, run \
             `knot space restart {name} --no-wait`, and then `knot space agent-command {name}`"
        );
    }
    context.output.show(&json!({ "line": line }), |_| format!("{line}\n"))
}

/// Lists the starts that have logs.
pub(crate) async fn generations(context: &Context, name: &str) -> Result<(), Failure> {
    let response: ApiResponse<Generations> =
        context.client()?.get(&routes::LIST_GENERATIONS.at([name])).await?;
    context.output.show(&response.raw, |colour| {
        if response.value.generations.is_empty() {
            return "There are no logs: the space was never started\n".to_owned();
        }
        let rows = response.value.generations.into_iter().map(|start| {
            let mark = |exists: bool| if exists { "yes" } else { "" };
            [start.generation.into(), mark(start.provision).into(), mark(start.container).into()]
        });
        table(["START", "PROVISION", "CONTAINER"], rows.collect(), colour)
    })
}

/// Returns the newest start before the current one that has a log.
pub(crate) async fn previous(
    context: &Context,
    name: &str,
    provision: bool,
) -> Result<String, Failure> {
    let response: ApiResponse<Generations> =
        context.client()?.get(&routes::LIST_GENERATIONS.at([name])).await?;
    let mut previous = response.value.generations.into_iter().skip(1);
    let found = previous.find(|start| if provision { start.provision } else { start.container });
    found.map(|start| start.generation).ok_or_else(|| {
        Failure::operation(format!(
            "no earlier start of {name} has this log; list the logs with `knot space generations {name}`"
        ))
    })
}

/// Prints the resource usage of a space.
pub(crate) async fn usage(context: &Context, name: &str) -> Result<(), Failure> {
    let response: ApiResponse<SpaceUsage> =
        context.client()?.get(&routes::GET_USAGE.at([name])).await?;
    context.output.show(&response.raw, |colour| {
        let SpaceUsage { now, day } = response.value;
        let cell = |value: Option<String>| value.unwrap_or_default().into();
        let mut pairs = vec![
            ("CPU", cell(now.as_ref().map(|now| format!("{} % of one core", now.millicpus / 10)))),
            ("Memory", cell(now.as_ref().map(|now| bytes(now.memory)))),
            ("Disk", cell(now.as_ref().and_then(|now| now.disk).map(bytes))),
        ];
        if now.is_none() {
            pairs.push(("Now", "not running, or no report yet".into()));
        }
        if !day.is_empty() {
            pairs.push(("Minutes running", day.len().to_string().into()));
            pairs.push(("CPU, last day", chart(&day, |sample| sample.millicpus).into()));
            pairs.push(("Memory, last day", chart(&day, |sample| sample.memory).into()));
        }
        details(pairs, colour)
    })
}

/// Draws a day as a row of bars, each with the highest value of its part of the day.
fn chart(day: &[UsageSample], value: impl Fn(&UsageSample) -> u64) -> String {
    let max = day.iter().map(&value).max().unwrap_or(0).max(1);
    let samples_per_bar = day.len().div_ceil(CHART_WIDTH).max(1);
    let maxima =
        day.chunks(samples_per_bar).map(|samples| samples.iter().map(&value).max().unwrap_or(0));
    let bar = |value: u64| {
        let steps = u64::try_from(BARS.len() - 1).unwrap_or(u64::MAX);
        let step = value.saturating_mul(steps).div_ceil(max);
        usize::try_from(step).ok().and_then(|step| BARS.get(step)).copied().unwrap_or(' ')
    };
    maxima.map(bar).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_fits_into_a_chart() {
        let sample =
            |millicpus| UsageSample { at: String::new(), millicpus, memory: 0, disk: None };
        let day: Vec<_> = (0..1_440).map(sample).collect();
        let line = chart(&day, |sample| sample.millicpus);
        assert_eq!(line.chars().count(), CHART_WIDTH);
        assert!(line.starts_with('▁') && line.ends_with('█'), "{line}");
        assert_eq!(chart(&day, |sample| sample.memory).trim(), "");
    }
}
