//! Chooses endpoints for a request by the `matches` of a service. Pure functions.

use std::collections::BTreeMap;

use nsm_protocol::registry::{Match, NetworkService, NetworkServiceEndpoint};

pub(crate) type Labels = BTreeMap<String, String>;

/// The endpoints that may serve a client with these labels. As in NSM, all of them may if no match
/// applies.
pub(crate) fn candidates<T>(
    service: &NetworkService,
    client: &Labels,
    mut endpoints: Vec<T>,
    describe: impl Fn(&T) -> &NetworkServiceEndpoint,
) -> Vec<T> {
    let none = Labels::new();
    for rule in service
        .matches
        .iter()
        .filter(|rule| selects(&rule.source_selector, client, client))
    {
        let is_routed = |endpoint: &T| {
            let labels = describe(endpoint).network_service_labels.get(&service.name);
            let labels = labels.map_or(&none, |labels| &labels.labels);
            rule.routes
                .iter()
                .any(|route| selects(&route.destination_selector, labels, client))
        };
        if rule.fallthrough && !endpoints.iter().any(is_routed) {
            continue;
        }
        if !(rule.routes.is_empty() && rule.metadata.is_some()) {
            endpoints.retain(is_routed);
        }
        break;
    }
    endpoints
}

/// The `--label` options that an endpoint for this client needs, for an error message.
pub(crate) fn label_options(service: &NetworkService, client: &Labels) -> String {
    let rule = service
        .matches
        .iter()
        .find(|rule| selects(&rule.source_selector, client, client));
    let labels = rule
        .and_then(|rule| rule.routes.first())
        .into_iter()
        .flat_map(|route| &route.destination_selector);
    labels
        .map(|(key, value)| {
            format!(
                " --label {key}={}",
                expand(value, client).unwrap_or_default()
            )
        })
        .collect()
}

/// Whether a client may use this endpoint. An endpoint chosen by fall-through stays valid when a
/// better one appears.
pub(crate) fn permits(
    service: &NetworkService,
    client: &Labels,
    endpoint: &NetworkServiceEndpoint,
) -> bool {
    !candidates(service, client, vec![endpoint], |endpoint| endpoint).is_empty()
}

/// Whether the labels claim that the client is a step of the service's chain, and so would skip the
/// steps before it.
pub(crate) fn is_pass_through(service: &NetworkService, client: &Labels) -> bool {
    let is_step = |rule: &Match| {
        let mut routes = service
            .matches
            .iter()
            .filter(|other| *other != rule)
            .flat_map(|other| &other.routes);
        !rule.source_selector.is_empty()
            && routes.any(|route| route.destination_selector == rule.source_selector)
    };
    service
        .matches
        .iter()
        .any(|rule| selects(&rule.source_selector, client, client) && is_step(rule))
}

/// Whether the endpoint is the step of the chain that a client with these labels claims to be.
pub(crate) fn is_step(
    service: &NetworkService,
    client: &Labels,
    endpoint: &NetworkServiceEndpoint,
) -> bool {
    let Some(own) = endpoint.network_service_labels.get(&service.name) else {
        return false;
    };
    let mut claimed = service
        .matches
        .iter()
        .filter(|rule| selects(&rule.source_selector, client, client));
    claimed.all(|rule| selects(&rule.source_selector, &own.labels, client))
}

/// Orders candidates for attempts: by rank, lowest first, and round robin among the best.
pub(crate) fn order<T, R: Ord>(candidates: &mut [T], position: usize, rank: impl Fn(&T) -> R) {
    candidates.sort_by_key(&rank);
    let Some(best) = candidates.first().map(&rank) else {
        return;
    };
    let equals = candidates.partition_point(|candidate| rank(candidate) == best);
    candidates[..equals].rotate_left(position % equals);
}

/// Whether `Find` returns the endpoint. Empty fields of the query match everything.
pub(crate) fn matches_query(
    query: &NetworkServiceEndpoint,
    endpoint: &NetworkServiceEndpoint,
) -> bool {
    (query.name.is_empty() || query.name == endpoint.name)
        && endpoint.url.contains(&query.url)
        && query
            .network_service_names
            .iter()
            .all(|name| endpoint.network_service_names.contains(name))
        && query
            .network_service_labels
            .iter()
            .all(|(service, wanted)| {
                let label = |key: &str| {
                    endpoint
                        .network_service_labels
                        .get(service)?
                        .labels
                        .get(key)
                };
                wanted
                    .labels
                    .iter()
                    .all(|(key, value)| label(key) == Some(value))
            })
}

fn selects(selector: &Labels, labels: &Labels, client: &Labels) -> bool {
    selector.iter().all(|(key, value)| {
        expand(value, client)
            .is_some_and(|value| labels.get(key).map_or("", String::as_str) == value)
    })
}

/// Replaces `{{ .key }}` and `{{ index . "key" }}` with the client's labels. Any other template
/// matches nothing.
fn expand(mut template: &str, client: &Labels) -> Option<String> {
    let mut text = String::new();
    while let Some((before, rest)) = template.split_once("{{") {
        let (action, after) = rest.split_once("}}")?;
        let key = match action.split_whitespace().collect::<Vec<_>>()[..] {
            [field] => field.strip_prefix('.')?,
            ["index", ".", quoted] => quoted.strip_prefix('"')?.strip_suffix('"')?,
            _ => return None,
        };
        text.extend([before, client.get(key)?]);
        template = after;
    }
    Some(text + template)
}

#[cfg(test)]
mod tests {
    use nsm_protocol::registry::{Destination, NetworkServiceLabels};

    use super::*;

    fn labels(text: &str) -> Labels {
        text.split(',')
            .filter_map(|pair| pair.split_once('='))
            .map(|(key, value)| (key.into(), value.into()))
            .collect()
    }

    fn endpoint(text: &str) -> NetworkServiceEndpoint {
        NetworkServiceEndpoint {
            network_service_labels: [(
                "db".into(),
                NetworkServiceLabels {
                    labels: labels(text),
                },
            )]
            .into(),
            ..Default::default()
        }
    }

    fn service(rules: &[(&str, &str, bool)]) -> NetworkService {
        let rule = |&(source, destination, fallthrough): &(&str, &str, bool)| Match {
            source_selector: labels(source),
            routes: vec![Destination {
                destination_selector: labels(destination),
                weight: 0,
            }],
            fallthrough,
            metadata: None,
        };
        NetworkService {
            name: "db".into(),
            matches: rules.iter().map(rule).collect(),
            ..Default::default()
        }
    }

    fn choose<'a>(service: &NetworkService, client: &str, endpoints: &[&'a str]) -> Vec<&'a str> {
        let endpoints = endpoints
            .iter()
            .map(|text| (*text, endpoint(text)))
            .collect();
        candidates(service, &labels(client), endpoints, |pair| &pair.1)
            .into_iter()
            .map(|pair| pair.0)
            .collect()
    }

    #[test]
    fn the_first_match_that_selects_the_client_applies() {
        let service = service(&[("a=1", "x=1", false), ("b=1", "x=2", false)]);
        let all = ["x=1,y=1", "x=2"];
        assert_eq!(choose(&service, "a=1,b=1", &all), ["x=1,y=1"]);
        assert_eq!(choose(&service, "b=1", &all), ["x=2"]);
        assert_eq!(choose(&service, "", &all), all);
        assert!(choose(&service, "a=1,b=1", &["x=2"]).is_empty());
    }

    #[test]
    fn templates_select_by_the_labels_of_the_client_and_fall_through() {
        for template in ["at=n-{{ .node }}", r#"at=n-{{index . "node"}}"#] {
            let service = service(&[("", template, true), ("", "at=far", false)]);
            let all = ["at=n-a", "at=n-", "at=far"];
            assert_eq!(choose(&service, "node=a", &all), ["at=n-a"]);
            assert_eq!(choose(&service, "node=b", &all), ["at=far"]);
            assert_eq!(choose(&service, "", &all), ["at=far"]);
            assert!(
                permits(&service, &labels("node=a"), &endpoint("at=far")),
                "a better endpoint must not close an existing vwire"
            );
            assert!(!permits(&service, &labels("node=b"), &endpoint("at=n-a")));
        }
        assert_eq!(expand("{{ .node", &labels("node=a")), None);
    }

    #[test]
    fn each_step_of_a_chain_selects_the_next() {
        let chain = service(&[("app=filter", "app=db", false), ("", "app=filter", false)]);
        assert_eq!(
            choose(&chain, "", &["app=db", "app=filter"]),
            ["app=filter"]
        );
        assert_eq!(
            choose(&chain, "app=filter", &["app=db", "app=filter"]),
            ["app=db"]
        );
        assert!(
            is_pass_through(&chain, &labels("app=filter,x=1"))
                && !is_pass_through(&chain, &labels("app=db"))
        );
        assert!(!is_pass_through(
            &service(&[("zone=a", "zone=a", false)]),
            &labels("zone=a")
        ));
    }

    #[test]
    fn the_best_candidates_rotate_and_the_others_remain_for_retries() {
        let ordered = |turn| {
            let mut candidates = ["dead", "a", "b"];
            order(&mut candidates, turn, |name| *name == "dead");
            candidates.join(" ")
        };
        assert_eq!([0, 1, 2].map(ordered), ["a b dead", "b a dead", "a b dead"]);
    }

    #[test]
    fn an_endpoint_must_have_all_labels_of_a_query() {
        assert!(
            matches_query(&endpoint("a=1"), &endpoint("a=1,b=2"))
                && matches_query(&Default::default(), &endpoint(""))
        );
        assert!(!matches_query(&endpoint("a=1,b=2"), &endpoint("a=1")));
    }
}
