//! What is wrong with the applications behind front doors.

use super::{Problem, Severity, Situation, problem};

impl Situation {
    /// Instances that are ill, and doors without any instance.
    pub(super) fn ill_applications(&self) -> Vec<Problem> {
        let fronts = || self.reports().filter_map(|(name, report)| Some((name, report.front.as_ref()?)));
        let has_well = fronts().any(|(_, front)| front.app.as_deref() == Some("well"));
        let (severity, effect) = match has_well {
            true => (Severity::Warning, "new requests go to other instances"),
            false => (Severity::Error, "no instance is well"),
        };
        let ill = fronts().filter_map(|(name, front)| {
            let text = format!("the application at {name} is ill, and {effect}: {}", front.problem.as_ref()?);
            Some(problem(
                severity,
                "app_ill",
                [name],
                text,
                "look at the application's log, and check --app and --app-health",
            ))
        });
        let mut found: Vec<Problem> = ill.collect();
        if fronts().next().is_some() && fronts().all(|(_, front)| front.app.is_none()) {
            let text = "no member has an application, so the front doors answer 503".into();
            found.push(problem(
                Severity::Error,
                "no_app",
                [""; 0],
                text,
                "give --app to the nodes beside the instances",
            ));
        }
        found
    }
}
