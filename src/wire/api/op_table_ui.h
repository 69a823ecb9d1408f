/* SPDX-License-Identifier: Apache-2.0
 *
 * The rows of op_table.h for the dashboard and the web interface. Only that
 * file includes this one. */
// clang-format off

OP(dashboard,
    ARG(format, ENUM, 0, "text with line drawing (default), ASCII or JSON",
        .choices = "text|ascii|json")
    ARG(activity, BOOL, 0, "add rates, latency and the busiest tenants")
    ARG(history, U64, 0, "with format json: seconds of samples to add",
        .max = 300)
    ARG(node, TEXT, 0, "with format json: the name or ID of the member to show"),
    .routes = {"/dashboard"}, .methods = OP_GET, .role = OP_READONLY,
    .flags = OP_ANY_TENANT, .cli = "top",
    .help = "show the verdict and the main figures on one screen",
    .details = "Its cost does not depend on the number of entries.",
    .result = "text/plain or DASHBOARD; see \"Status documents\"")

OP(ui,
    ARG(file, TEXT, ARG_EMPTY_OK, "the file (default index.html)"),
    .routes = {"/ui/", "/ui", "/ui/{file}", "/"}, .methods = OP_GET,
    .role = OP_ANYONE, .flags = OP_ANY_TENANT,
    .help = "serve the web interface",
    .details = "The files are static. "
        "The page reads all data through this API, with the user's API key. "
        "The route / redirects to it.",
    .result = "text/html or text/css or text/javascript or image/svg+xml")
