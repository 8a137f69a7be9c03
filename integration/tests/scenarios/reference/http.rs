//! `openapi.json` and `http-api.md`: the gateway's route table, with the descriptions of `routes.toml`.

use std::collections::BTreeMap;
use std::fs;

use nbos_gateway::Endpoint;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::Page;
use super::shape::{Field, Presence, Shape, Sources};
use crate::repository::tidy::root;

const DESCRIPTIONS: &str = "gateway/src/rest/routes.toml";

const INTRODUCTION: &str = "Every gateway serves Jupyter's REST API and kernel WebSocket, and the cluster's own API below \
    `/api/cluster`. Send a token as `Authorization: token TOKEN`, as `Authorization: Bearer TOKEN`, or as `?token=TOKEN`.

    Bodies and answers are JSON unless a route says otherwise. An error has the fields `message`, `reason` and `code`; \
    `nbos explain CODE` explains it. Status 503 means that the same request may work a moment later.";

/// One entry of `routes.toml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Description {
    does: String,
    status: Option<u16>,
    query: Option<String>,
    body: Option<String>,
}

/// A route with all that is known about it.
struct Operation {
    group: String,
    endpoint: Endpoint,
    paths: Vec<String>,
    does: String,
    status: u16,
    query: Vec<Field>,
    body: Vec<Field>,
}

pub(crate) struct Api(Vec<Operation>);

impl Api {
    pub(crate) fn read() -> Self {
        let text = fs::read_to_string(root().join(DESCRIPTIONS)).expect(DESCRIPTIONS);
        let mut groups: BTreeMap<String, BTreeMap<String, Description>> = toml::from_str(&text).expect(DESCRIPTIONS);
        let sources = Sources::read();
        let fields = |named: Option<String>| {
            let named = named
                .as_deref()
                .map(|it| it.split_once(' ').expect("a file and a type"));
            named.map_or_else(Vec::new, |(file, name)| {
                sources.fields(&format!("gateway/{file}"), name)
            })
        };
        let operations = Endpoint::all().into_iter().map(|endpoint| {
            let route = format!("{} {}", endpoint.method, endpoint.pattern);
            let found = groups
                .iter_mut()
                .find_map(|(group, it)| Some((group.clone(), it.remove(&route)?)));
            let (group, it) =
                found.unwrap_or_else(|| panic!("describe \"{route}\" in {DESCRIPTIONS}, then run `just reference`"));
            Operation {
                group,
                paths: templates(endpoint.pattern),
                endpoint,
                does: it.does,
                status: it.status.unwrap_or(200),
                query: fields(it.query),
                body: fields(it.body),
            }
        });
        let operations = operations.collect();
        let left: Vec<_> = groups.values().flat_map(BTreeMap::keys).collect();
        assert!(
            left.is_empty(),
            "{DESCRIPTIONS} describes routes that do not exist: {left:?}"
        );
        Self(operations)
    }

    /// In the order of the route table.
    fn groups(&self) -> Vec<&str> {
        let mut groups = Vec::new();
        for operation in &self.0 {
            if !groups.contains(&operation.group.as_str()) {
                groups.push(&operation.group);
            }
        }
        groups
    }

    pub(crate) fn page(&self) -> String {
        let mut page = Page::new("HTTP API", &format!("the route table and {DESCRIPTIONS}"));
        page.verbatim(
            "```sh\ncurl -H \"Authorization: token $NBOS_TOKEN\" http://127.0.0.1:8888/api/cluster/hosts\n```",
        );
        page.paragraph(INTRODUCTION);
        page.paragraph("[`openapi.json`](openapi.json) has the same routes as an OpenAPI 3.1 document.");
        for group in self.groups() {
            page.heading(2, group);
            for it in self.0.iter().filter(|it| it.group == group) {
                let routes = it
                    .paths
                    .iter()
                    .map(|path| format!("**`{} {path}`**", it.endpoint.method));
                let routes = routes.collect::<Vec<_>>().join(", ");
                page.item(
                    0,
                    &format!("{routes} ({}; status {}). {}", it.endpoint.callers, it.status, it.does),
                );
                list(&mut page, "Query", "", &it.query);
                list(&mut page, "Body", "", &it.body);
            }
        }
        page.0
    }

    pub(crate) fn openapi(&self) -> String {
        let mut paths = json!({});
        for operation in &self.0 {
            for path in &operation.paths {
                paths[path][operation.endpoint.method.to_lowercase()] = operation.openapi(path);
            }
        }
        let text = json!({"type": "string"});
        let error = json!({
            "type": "object",
            "required": ["message", "reason", "code"],
            "properties": {"message": text, "reason": text, "code": {"type": "string", "pattern": "^NB[0-9]{4}$"}},
        });
        let document = json!({
            "openapi": "3.1.0",
            "info": {"title": "nbos", "version": env!("CARGO_PKG_VERSION"), "description": INTRODUCTION.replace("    ", "")},
            "servers": [{"url": "http://127.0.0.1:8888"}],
            "tags": self.groups().iter().map(|name| json!({"name": name})).collect::<Vec<_>>(),
            "security": [{"header": []}, {"query": []}],
            "paths": paths,
            "components": {
                "securitySchemes": {
                    "header": {"type": "http", "scheme": "bearer"},
                    "query": {"type": "apiKey", "in": "query", "name": "token"},
                },
                "responses": {"Error": {"description": "An error.", "content": {"application/json": {"schema": error}}}},
            },
        });
        format!("{document:#}\n")
    }
}

impl Operation {
    fn openapi(&self, path: &str) -> Value {
        let names = path.split('{').skip(1).filter_map(|rest| rest.split('}').next());
        let in_path =
            names.map(|name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}}));
        let in_query = self.query.iter().map(|field| {
            json!({
                "name": field.name,
                "in": "query",
                "required": field.presence == Presence::Required,
                "description": field.description(),
                "schema": schema(&field.shape),
            })
        });
        let mut operation = json!({
            "tags": [self.group],
            "summary": self.does.split_inclusive(". ").next().map(str::trim),
            "description": format!("{} Open to: {}.", self.does, self.endpoint.callers),
            "parameters": in_path.chain(in_query).collect::<Vec<_>>(),
            "responses": {
                self.status.to_string(): {"description": "Success."},
                "default": {"$ref": "#/components/responses/Error"},
            },
        });
        if !self.body.is_empty() {
            operation["requestBody"] = json!({"content": {"application/json": {"schema": object(&self.body)}}});
        }
        if !self.endpoint.needs_token {
            operation["security"] = json!([]);
        }
        operation
    }
}

/// A pattern of actix as OpenAPI's templates: `{page:lab|doc}` makes two paths, and other regular expressions are left out.
fn templates(pattern: &str) -> Vec<String> {
    let Some((before, rest)) = pattern.split_once('{') else {
        return vec![pattern.to_owned()];
    };
    let (parameter, after) = rest.split_once('}').expect("a closing brace");
    let spellings = match parameter.split_once(':') {
        Some(("page", words)) => words.split('|').map(str::to_owned).collect(),
        Some(("slash", _)) => vec![String::new()],
        Some((name, _)) => vec![format!("{{{name}}}")],
        None => vec![format!("{{{parameter}}}")],
    };
    let whole = |spelling| {
        templates(after)
            .into_iter()
            .map(move |end| format!("{before}{spelling}{end}"))
    };
    spellings.into_iter().flat_map(whole).collect()
}

fn list(page: &mut Page, label: &str, prefix: &str, fields: &[Field]) {
    for field in fields {
        let name = format!("{prefix}{}", field.name);
        if let Shape::Table(inner) = &field.shape {
            list(page, label, &format!("{name}."), inner);
            continue;
        }
        let schema = schema(&field.shape);
        let kind = match schema["enum"].as_array() {
            Some(values) => values.iter().map(|it| format!("`{it}`")).collect::<Vec<_>>().join(", "),
            None => schema["type"].as_str().unwrap_or("any").to_owned(),
        };
        let need = if field.presence == Presence::Required {
            "; required"
        } else {
            ""
        };
        page.item(1, &format!("{label} `{name}` ({kind}{need}): {}", field.description()));
    }
}

fn schema(shape: &Shape) -> Value {
    match shape {
        Shape::Scalar("any") => json!({}),
        Shape::Scalar(name @ ("boolean" | "integer" | "number")) => json!({"type": name}),
        Shape::Scalar(_) => json!({"type": "string"}),
        Shape::List(inner) => json!({"type": "array", "items": schema(inner)}),
        Shape::Map(inner) => json!({"type": "object", "additionalProperties": schema(inner)}),
        Shape::Choice(variants) => {
            let values: Vec<_> = variants.iter().map(|(value, _)| value.trim_matches('"')).collect();
            json!({"type": "string", "enum": values})
        }
        Shape::Table(fields) => object(fields),
    }
}

fn object(fields: &[Field]) -> Value {
    let mut properties = Map::new();
    for field in fields {
        let mut schema = schema(&field.shape);
        schema["description"] = field.description().into();
        properties.insert(field.name.clone(), schema);
    }
    let required = fields.iter().filter(|it| it.presence == Presence::Required);
    json!({"type": "object", "properties": properties, "required": required.map(|it| &it.name).collect::<Vec<_>>()})
}
