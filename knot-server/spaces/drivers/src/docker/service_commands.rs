//! Starts the agent's program in a service, for one command.

use bollard::models::ExecConfig;
use knot_core::{
    agent::{
        Answer,
        system::{ENTER, SERVE_COMMAND},
    },
    wire::{MAX_AGENT_FRAME, read_frame},
};
use knot_engine::{CommandStream, Instance, NotEntered};

use super::{
    Docker,
    agent::AGENT_PATH,
    engine::exec,
    labels::{SERVICE, label},
    names::SystemName,
    service_lists::running,
};

impl Docker {
    pub(super) async fn open_service_command(
        &self,
        instance: &Instance,
        name: &str,
    ) -> Result<CommandStream, NotEntered> {
        let failed = self.failed("run a command in a service");
        let client = self.client().await.map_err(failed)?;
        let all = running(&client, instance).await.map_err(failed)?;
        let found = all.iter().find(|one| label(one, SERVICE).is_some_and(|own| own == name));
        let Some((service, id)) = found.and_then(|one| Some((one, one.id.as_deref()?))) else {
            let mut names =
                Vec::from_iter(all.iter().filter_map(|one| label(one, SERVICE).cloned()));
            names.sort();
            return Err(NotEntered::Absent(names));
        };
        let mut command = vec![AGENT_PATH.to_owned(), SERVE_COMMAND.to_owned()];
        let mut config = ExecConfig::default();
        // The settings of a system's container lack the service's user, directory and variables.
        if SystemName::among(service.names.as_ref()).is_some() {
            command.push(ENTER.to_owned());
            config.user = Some("0".to_owned());
        }
        config.cmd = Some(command);
        // Once the program has started, a pause may include it.
        let _running = self.paused.keep_running(id).await;
        let (mut output, input) = exec::attach(&client, id, config).await.map_err(failed)?;
        match read_frame(&mut output, MAX_AGENT_FRAME).await {
            Ok(Some(Answer::Ready)) => Ok((output, input)),
            Ok(Some(Answer::Refused { why, .. })) => Err(NotEntered::Unprepared(why)),
            _ => Err(NotEntered::Unprepared(format!(
                "{AGENT_PATH} is missing there, too old, or has ended"
            ))),
        }
    }
}
