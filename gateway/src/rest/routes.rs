//! The list of routes, each with what it asks of its caller. `routes.toml` describes them for the reference.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use actix_web::http::Method;
use actix_web::middleware::from_fn;
use actix_web::web::{self, ServiceConfig};
use nbos_protocol::users::Access::{Own, Read, Run};

use super::permission::Permission::{self, Admin, Kernel, Metrics, Public, Session, User};
use super::{
    admin, environments, exports, forks, history, imports, kernels, kernelspecs, login, members, middleware, operation,
    sessions, shares, status, tokens, usage,
};
use super::{backup, extensions, health, metrics, own_tokens, proxy, recover, resource_usage, timeline, users};
use crate::socket;

/// One row of the table; tests walk it.
pub(crate) struct Route {
    pub(crate) permission: Permission,
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    handler: actix_web::Route,
}

/// A route as the reference shows it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Endpoint {
    pub method: String,
    /// The path in actix's notation, where a parameter may have a regular expression.
    pub pattern: &'static str,
    /// The users who may call it, in words.
    pub callers: &'static str,
    pub needs_token: bool,
}

impl Endpoint {
    /// Every route that a gateway serves.
    pub fn all() -> Vec<Self> {
        let describe = |route: Route| Self {
            method: route.method.to_string(),
            pattern: route.path,
            callers: match route.permission {
                Public => "anyone",
                User => "any user",
                Admin => "admins",
                Metrics => "admins and tokens with the role metrics",
                Kernel(Read) => "users who may read the kernel",
                Kernel(Run) => "users who may run cells in the kernel",
                Kernel(Own) => "the kernel's owner and admins",
                Session => "the session's owner and admins",
            },
            needs_token: route.permission != Public,
        };
        routes().into_iter().map(describe).collect()
    }
}

#[rustfmt::skip]
pub(crate) fn routes() -> Vec<Route> {
    vec![
        row(User,         Method::GET,    "/api",                                 web::to(status::api)),
        row(User,         Method::GET,    "/api/status",                          web::to(status::status)),
        row(User,         Method::GET,    "/api/me",                              web::to(status::me)),
        row(User,         Method::POST,   "/api/security/csp-report",             web::to(status::policy_report)),
        row(User,         Method::GET,    "/api/kernelspecs",                     web::to(kernelspecs::list)),
        row(User,         Method::GET,    "/api/kernelspecs/{name}",              web::to(kernelspecs::get)),
        row(User,         Method::GET,    "/kernelspecs/{name}/{file}",           web::to(kernelspecs::resource)),
        row(User,         Method::GET,    "/api/kernels",                         web::to(kernels::list)),
        row(User,         Method::POST,   "/api/kernels",                         web::to(kernels::create)),
        row(Kernel(Read), Method::GET,    "/api/kernels/{id}",                    web::to(kernels::get)),
        row(Kernel(Own),  Method::DELETE, "/api/kernels/{id}",                    web::to(kernels::delete)),
        row(Kernel(Run),  Method::POST,   "/api/kernels/{id}/interrupt",          web::to(kernels::interrupt)),
        row(Kernel(Own),  Method::POST,   "/api/kernels/{id}/restart",            web::to(kernels::restart)),
        row(Kernel(Read), Method::GET,    "/api/kernels/{id}/cells",              web::to(kernels::cells)),
        row(Kernel(Read), Method::GET,    "/api/kernels/{id}/channels",           web::to(socket::channels)),
        row(User,         Method::GET,    "/api/sessions",                        web::to(sessions::list)),
        row(User,         Method::POST,   "/api/sessions",                        web::to(sessions::create)),
        row(Session,      Method::GET,    "/api/sessions/{id}",                   web::to(sessions::get)),
        row(Session,      Method::PATCH,  "/api/sessions/{id}",                   web::to(sessions::patch)),
        row(Session,      Method::DELETE, "/api/sessions/{id}",                   web::to(sessions::delete)),
        row(User,         Method::GET,    "/api/contents",                        nbos_contents::get()),
        row(User,         Method::POST,   "/api/contents",                        nbos_contents::create()),
        row(User,         Method::GET,    "/api/contents/{path:.*}",              nbos_contents::get()),
        row(User,         Method::POST,   "/api/contents/{path:.*}",              nbos_contents::create()),
        row(User,         Method::PUT,    "/api/contents/{path:.*}",              nbos_contents::put()),
        row(User,         Method::PATCH,  "/api/contents/{path:.*}",              nbos_contents::patch()),
        row(User,         Method::DELETE, "/api/contents/{path:.*}",              nbos_contents::delete()),
        row(User,         Method::GET,    "/api/contents/{path:.*}/checkpoints",  nbos_contents::checkpoints()),
        row(User,         Method::POST,   "/api/contents/{path:.*}/checkpoints",  nbos_contents::create_checkpoint()),
        row(User,         Method::POST,   "/api/contents/{path:.*}/checkpoints/{id}", nbos_contents::restore_checkpoint()),
        row(User,         Method::DELETE, "/api/contents/{path:.*}/checkpoints/{id}", nbos_contents::delete_checkpoint()),
        row(User,         Method::POST,   "/api/contents/{path:.*}/trust",        nbos_contents::trust()),
        row(User,         Method::GET,    "/api/resolvePath",                     web::to(super::paths::resolve)),
        row(User,         Method::GET,    "/files/{path:.*}",                     nbos_contents::download()),
        row(User,         Method::HEAD,   "/files/{path:.*}",                     nbos_contents::download()),
        row(Admin,        Method::GET,    "/api/cluster/tree",                    web::to(admin::tree)),
        row(User,         Method::GET,    "/api/cluster/hosts",                   web::to(admin::hosts)),
        row(User,         Method::GET,    "/api/cluster/kernels",                 web::to(admin::kernels)),
        row(Kernel(Read), Method::GET,    "/api/cluster/kernels/{id}",            web::to(admin::kernel)),
        row(Kernel(Own),  Method::POST,   "/api/cluster/kernels/{id}/handover",   web::to(admin::handover)),
        row(Kernel(Run),  Method::GET,    "/api/cluster/kernels/{id}/history",    web::to(history::list)),
        row(Kernel(Own),  Method::DELETE, "/api/cluster/kernels/{id}/history",    web::to(history::forget)),
        row(Kernel(Run),  Method::GET,    "/api/cluster/kernels/{id}/variables",  web::to(history::variables)),
        row(Kernel(Run),  Method::GET,    "/api/cluster/kernels/{id}/gaps",       web::to(history::gaps)),
        row(Kernel(Run),  Method::POST,   "/api/cluster/kernels/{id}/checkout",   web::to(history::checkout)),
        row(Kernel(Own),  Method::PUT,    "/api/cluster/kernels/{id}/marks/{name}", web::to(history::mark)),
        row(Kernel(Own),  Method::DELETE, "/api/cluster/kernels/{id}/marks/{name}", web::to(history::forget_one)),
        row(Admin,        Method::POST,   "/api/cluster/kernels/{id}/migrate",    web::to(admin::migrate)),
        row(Admin,        Method::POST,   "/api/cluster/hosts/{name}/drain",      web::to(admin::drain)),
        row(Admin,        Method::POST,   "/api/cluster/hosts/{name}/pause",      web::to(operation::pause)),
        row(Admin,        Method::GET,    "/api/cluster/settings",                web::to(operation::settings)),
        row(Admin,        Method::POST,   "/api/cluster/settings",                web::to(operation::change_settings)),
        row(Admin,        Method::GET,    "/api/cluster/versions",                web::to(operation::versions)),
        row(Admin,        Method::POST,   "/api/cluster/hosts/{name}/gpus/{index}/fault", web::to(admin::fault)),
        row(Admin,        Method::GET,    "/api/cluster/members",                 web::to(members::list)),
        row(Admin,        Method::PUT,    "/api/cluster/members/{name}",          web::to(members::add)),
        row(Admin,        Method::DELETE, "/api/cluster/members/{name}",          web::to(members::remove)),
        row(Admin,        Method::POST,   "/api/cluster/join-tokens",             web::to(members::add_token)),
        row(Admin,        Method::GET,    "/api/cluster/join-tokens",             web::to(members::list_tokens)),
        row(Admin,        Method::DELETE, "/api/cluster/join-tokens/{name}",      web::to(members::remove_token)),
        row(Admin,        Method::POST,   "/api/cluster/restart",                 web::to(admin::restart)),
        row(Admin,        Method::GET,    "/api/cluster/backup/{part}",           web::to(backup::read)),
        row(Admin,        Method::PUT,    "/api/cluster/backup/{part}",           web::to(backup::write)),
        row(Admin,        Method::POST,   "/api/cluster/recover",                 web::to(recover::recover)),
        row(Admin,        Method::GET,    "/api/cluster/scaling",                 web::to(admin::scaling)),
        row(Admin,        Method::GET,    "/api/cluster/journal",                 web::to(admin::journal)),
        row(Admin,        Method::POST,   "/api/cluster/journal",                 web::to(admin::begin_journal)),
        row(Admin,        Method::GET,    "/api/cluster/environments",            web::to(environments::list)),
        row(Admin,        Method::PUT,    "/api/cluster/environments/{name}",     web::to(environments::add)),
        row(Admin,        Method::DELETE, "/api/cluster/environments/{name}",     web::to(environments::remove)),
        row(Admin,        Method::GET,    "/api/cluster/events",                  web::to(admin::events)),
        row(Kernel(Own),  Method::GET,    "/api/cluster/kernels/{id}/shares",     web::to(shares::list)),
        row(Kernel(Own),  Method::PUT,    "/api/cluster/kernels/{id}/shares/{user}", web::to(shares::put)),
        row(Kernel(Own),  Method::DELETE, "/api/cluster/kernels/{id}/shares/{user}", web::to(shares::delete)),
        row(Kernel(Own),  Method::POST,   "/api/cluster/kernels/{id}/forks",      web::to(forks::create)),
        row(Kernel(Own),  Method::GET,    "/api/cluster/kernels/{id}/export",     web::to(exports::export)),
        row(User,         Method::POST,   "/api/cluster/imports",                 web::to(imports::import)),
        row(Admin,        Method::POST,   "/api/cluster/kernels/{id}/holds",      web::to(exports::hold)),
        row(Admin,        Method::GET,    "/api/cluster/holds/{hold}/{chunk}",    web::to(exports::chunk)),
        row(Admin,        Method::DELETE, "/api/cluster/holds/{hold}",            web::to(exports::release)),
        row(Admin,        Method::GET,    "/api/cluster/tokens",                  web::to(tokens::list)),
        row(Admin,        Method::POST,   "/api/cluster/tokens",                  web::to(tokens::add)),
        row(Admin,        Method::DELETE, "/api/cluster/tokens/{name}",           web::to(tokens::remove)),
        row(User,         Method::GET,    "/api/me/tokens",                       web::to(own_tokens::list)),
        row(User,         Method::POST,   "/api/me/tokens",                       web::to(own_tokens::add)),
        row(User,         Method::DELETE, "/api/me/tokens/{name}",                web::to(own_tokens::remove)),
        row(User,         Method::GET,    "/tokens",                              web::to(own_tokens::page)),
        row(Admin,        Method::GET,    "/api/cluster/users",                   web::to(users::list)),
        row(Admin,        Method::PUT,    "/api/cluster/users/{name}/block",      web::to(users::block)),
        row(Admin,        Method::DELETE, "/api/cluster/users/{name}/block",      web::to(users::unblock)),
        row(Admin,        Method::PUT,    "/api/cluster/users/{name}/subject",    web::to(users::bind)),
        row(Admin,        Method::DELETE, "/api/cluster/users/{name}/subject",    web::to(users::unbind)),
        row(User,         Method::GET,    "/api/cluster/usage",                   web::to(usage::sums)),
        row(User,         Method::GET,    "/api/cluster/usage/records",           web::to(usage::records)),
        row(User,         Method::GET,    "/api/cluster/limits",                  web::to(usage::limits)),
        row(User,         Method::GET,    "/api/cluster/status",                  web::to(health::status)),
        row(User,         Method::GET,    "/api/cluster/overview",                web::to(health::overview)),
        row(User,         Method::GET,    "/api/cluster/timeline",                web::to(timeline::get)),
        row(Admin,        Method::GET,    "/api/cluster/logs",                    web::to(health::logs)),
        row(User,         Method::GET,    "/cluster",                             web::to(health::page)),
        row(Kernel(Run),  Method::GET,    "/proxy/{id}/{port:[0-9]+}{path:(/.*)?}", web::to(proxy::of_kernel)),
        row(Kernel(Run),  Method::POST,   "/proxy/{id}/{port:[0-9]+}{path:(/.*)?}", web::to(proxy::of_kernel)),
        row(User,         Method::GET,    "/proxy/{port:[0-9]+}{path:(/.*)?}", web::to(proxy::of_caller)),
        row(Public,       Method::GET,    "/proxied/{ticket}{path:(/.*)?}", web::to(proxy::with_ticket)),
        row(Public,       Method::HEAD,   "/proxied/{ticket}{path:(/.*)?}", web::to(proxy::with_ticket)),
        row(Public,       Method::POST,   "/proxied/{ticket}{path:(/.*)?}", web::to(proxy::with_ticket)),
        row(Public,       Method::PUT,    "/proxied/{ticket}{path:(/.*)?}", web::to(proxy::with_ticket)),
        row(Public,       Method::PATCH,  "/proxied/{ticket}{path:(/.*)?}", web::to(proxy::with_ticket)),
        row(Public,       Method::DELETE, "/proxied/{ticket}{path:(/.*)?}", web::to(proxy::with_ticket)),
        row(Metrics,      Method::GET,    "/metrics",                             web::to(metrics::get)),
        row(Public,       Method::GET,    "/healthz",                             web::to(health::probe)),
        row(Public,       Method::GET,    "/readyz",                              web::to(health::probe)),
        row(User,         Method::GET,    "/",                                    nbos_lab::first()),
        row(Public,       Method::GET,    "/login",                               web::to(login::login)),
        row(Public,       Method::POST,   "/login",                               web::to(login::log_in)),
        row(Public,       Method::GET,    "/login/provider",                      web::to(login::to_provider)),
        row(Public,       Method::GET,    "/login/callback",                      web::to(login::from_provider)),
        row(User,         Method::GET,    "/logout",                              web::to(login::log_out)),
        row(User,         Method::POST,   "/logout",                              web::to(login::log_out)),
        row(User,         Method::GET,    "/{page:lab|doc}{slash:/?}",           nbos_lab::document()),
        row(User,         Method::GET,    "/{page:lab|doc}/tree{path:.*}",        nbos_lab::document()),
        row(User,         Method::GET,    "/{page:lab|doc}/workspaces/{workspace}", nbos_lab::document()),
        row(User,         Method::GET,    "/{page:lab|doc}/workspaces/{workspace}/tree{path:.*}", nbos_lab::document()),
        row(User,         Method::GET,    "/static/lab/{path:.*}",                nbos_lab::lab_file()),
        row(User,         Method::GET,    "/{page:tree}",                         nbos_lab::document()),
        row(User,         Method::GET,    "/{page:tree|notebooks|edit|consoles}/{path:.*}", nbos_lab::document()),
        row(User,         Method::GET,    "/static/notebook/{path:.*}",           nbos_lab::notebook_file()),
        row(User,         Method::GET,    "/lab/extensions/{path:.*}",            nbos_lab::extension()),
        row(User,         Method::POST,   "/lab/api/extensions",                  nbos_lab::look_for_extensions()),
        row(User,         Method::GET,    "/lab/api/themes/{path:.*}",            nbos_lab::theme()),
        row(User,         Method::GET,    "/lab/api/settings",                    nbos_lab::list_settings()),
        row(User,         Method::GET,    "/lab/api/settings/{id:.+}",            nbos_lab::get_settings()),
        row(User,         Method::PUT,    "/lab/api/settings/{id:.+}",            nbos_lab::put_settings()),
        row(User,         Method::GET,    "/lab/api/workspaces",                  nbos_lab::list_workspaces()),
        row(User,         Method::GET,    "/lab/api/workspaces/{name:.+}",        nbos_lab::get_workspace()),
        row(User,         Method::PUT,    "/lab/api/workspaces/{name:.+}",        nbos_lab::put_workspace()),
        row(User,         Method::DELETE, "/lab/api/workspaces/{name:.+}",        nbos_lab::delete_workspace()),
        row(User,         Method::GET,    "/lab/api/translations",                nbos_lab::list_languages()),
        row(User,         Method::GET,    "/lab/api/translations/{locale}",       nbos_lab::get_language()),
        row(User,         Method::GET,    "/lab/api/listings/{path:.*}",          nbos_lab::listings()),
        row(User,         Method::GET,    "/lsp/status",                          web::to(extensions::language_servers)),
        row(User,         Method::GET,    "/api/nbconvert",                       web::to(extensions::formats)),
        row(User,         Method::GET,    "/nbconvert/{format}/{path:.*}",        web::to(extensions::export)),
        row(User,         Method::POST,   "/nbconvert/{format}",                  web::to(extensions::export)),
        row(User,         Method::GET,    "/git-pull",                            web::to(extensions::ask_to_pull)),
        row(User,         Method::GET,    "/hub/user-redirect/git-pull",          web::to(extensions::ask_to_pull)),
        row(User,         Method::POST,   "/api/git-pull",                        web::to(extensions::pull)),
        row(User,         Method::GET,    "/api/metrics/v1",                      web::to(resource_usage::total)),
        row(Kernel(Read), Method::GET,    "/api/metrics/v1/kernel_usage/get_usage/{id}", web::to(resource_usage::of_kernel)),
        row(User,         Method::GET,    "/api/terminals",                       nbos_lab::list_terminals()),
        row(User,         Method::POST,   "/api/terminals",                       nbos_lab::create_terminal()),
        row(User,         Method::GET,    "/api/terminals/{name}",                nbos_lab::get_terminal()),
        row(User,         Method::DELETE, "/api/terminals/{name}",                nbos_lab::delete_terminal()),
        row(User,         Method::GET,    "/terminals/websocket/{name}",          nbos_lab::connect_terminal()),
        row(User,         Method::GET,    "/{page:terminals}/{path}",             nbos_lab::document()),
        row(User,         Method::GET,    "/api/events/subscribe",                nbos_lab::subscribe()),
    ]
}

/// Whether a path is served without a token.
pub(super) fn is_public(path: &str) -> bool {
    static PATHS: LazyLock<Vec<&str>> = LazyLock::new(|| {
        let public = routes().into_iter().filter(|route| route.permission == Public);
        public.map(|route| route.path).collect()
    });
    PATHS.contains(&path)
}

fn row(permission: Permission, method: Method, path: &'static str, handler: actix_web::Route) -> Route {
    Route {
        permission,
        method,
        path,
        handler,
    }
}

pub(crate) fn configure(config: &mut ServiceConfig) {
    let mut resources: BTreeMap<&'static str, actix_web::Resource> = BTreeMap::new();
    for route in routes() {
        let (permission, path) = (route.permission, route.path);
        let resource = resources.remove(path).unwrap_or_else(|| resource(path));
        let check = from_fn(move |request, next| middleware::authorize(permission, request, next));
        let handler = match path {
            "/api/contents" | "/api/contents/{path:.*}" => route.handler.wrap(from_fn(extensions::jupytext)),
            _ => route.handler,
        };
        resources.insert(path, resource.route(handler.wrap(check).method(route.method)));
    }
    // The longer of two paths that begin alike comes first, for the shorter one would take its requests.
    for resource in resources.into_values().rev() {
        config.service(resource);
    }
    config.default_service(web::to(extensions::other));
}

fn resource(path: &'static str) -> actix_web::Resource {
    let resource = web::resource(path).default_service(web::to(status::method_not_allowed));
    if !path.starts_with("/api/contents/{path:.*}/") {
        return resource;
    }
    // Files may be named like these routes, so all other methods go on to the routes of files.
    let own = routes().into_iter().filter(|route| route.path == path);
    let methods: Vec<Method> = own.map(|route| route.method).collect();
    resource.guard(actix_web::guard::fn_guard(move |request| {
        methods.contains(&request.head().method)
    }))
}
