//! What is wrong with the applications behind front doors.

use super::{Assessment, NO_MEMBERS, Problem, Severity, kinds, problem};

impl Assessment {
    /// Instances that are unhealthy, and proxies without any instance.
    pub(super) fn unhealthy_applications(&self) -> Vec<Problem> {
        let fronts: Vec<_> = self.basics().filter_map(|(name, report)| Some((name, report.front.as_ref()?))).collect();
        let has_healthy = fronts.iter().any(|(_, front)| front.app.as_deref() == Some("well"));
        let severity = if has_healthy { Severity::Warning } else { Severity::Error };
        let effect = if has_healthy { "new requests go to other instances" } else { "no instance is well" };
        let mut found = Vec::new();
        for (name, front) in &fronts {
            if let Some(why) = &front.problem {
                let text = format!("the application at {name} is ill, and {effect}: {why}");
                let advice = "look at the application's log, and check --app and --app-health";
                found.push(problem(severity, kinds::APP_ILL, [name], text, advice));
            }
        }
        if !fronts.is_empty() && fronts.iter().all(|(_, front)| front.app.is_none()) {
            let text = "no member has an application, so the front doors answer 503".into();
            let advice = "give --app to the nodes beside the instances";
            found.push(problem(Severity::Error, kinds::NO_APP, NO_MEMBERS, text, advice));
        }
        found
    }
}
