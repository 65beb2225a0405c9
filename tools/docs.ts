/**
 * `node tools/docs.ts` generates the runbooks, and the reference pages for options, keys, ports, limits, metrics and methods from
 * the tables and declarations in the code. Error codes are documented by hand, but must match exactly the
 * codes that can be thrown.
 */
import { existsSync, globSync, readFileSync, writeFileSync } from 'node:fs'
import { listLimits } from '#cli/config.ts'
import { registry } from '#cli/commands.ts'
import { loadCommands } from '#cli/command.ts'
import { flagUsage } from '#service/options/flags.ts'
import { groupOptions } from '#cli/help.ts'
import { environmentName, resolveOptions } from '#service/options/parse.ts'
import { formatQuantity } from '#service/options/format.ts'
import type { OptionSpec } from '#base/lib/options.ts'
import { SNAPSHOT_TIMEOUT_MS } from '#base/telemetry/metrics/thread-collector.ts'
import { CONDITIONS, type ConditionCode } from '#base/telemetry/condition-table.ts'
import { type Method, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { type Signature, signatureOf, TYPES } from '#ethereum/rpc/methods/signature.ts'
import { renderKeys, renderListeners } from './docs-cluster-file.ts'
import { renderEffects, renderForwardedMethods } from './docs-pass-through.ts'
import { CONDITION_ALERTS } from './monitoring/causes.ts'
import { declaredMetrics, type Metric, rolesWith } from './monitoring/metrics.ts'
import { renderRunbooks, runbookOf, RUNBOOKS } from './monitoring/runbooks.ts'
import { SOURCES } from '#gateway/forward/origin.ts'
import { FORWARD_REASONS } from '#ethereum/rpc/methods/forward-reasons.ts'
import { RETRY_REASONS } from '#ethereum/rpc/server/retry-reasons.ts'

const commands = await loadCommands(registry)

const sources = (): string[] =>
  globSync('src/**/*.ts')
    .filter((file) => !/\.(test|contract)\.ts$|\/testing\/|\/gen\//.test(file))
    .sort()

export function renderOptions(): string {
  const cell = (text: string): string => text.replaceAll('|', '\\|')
  const row = (spec: OptionSpec): string => {
    const value = spec.default ? `\`${spec.default}\`` : spec.required ? 'required' : ''
    const help = cell(spec.help).replaceAll('<', '&lt;')
    return `| \`${cell(flagUsage(spec))}\` | \`${environmentName(spec.flag)}\` | ${value} | ${help} |`
  }
  // Each group is printed once. Later commands with the same options in that group link to it.
  const printedAt = new Map<string, string>()
  const sections = commands.map(({ name, summary, description, operands, examples, options }) => {
    const shared: string[] = []
    const rows = [...groupOptions(Object.values(options))].flatMap(([heading, specs]) => {
      const own = specs.map(row)
      const first = heading === 'Options' ? undefined : printedAt.get(own.join())
      if (first !== undefined) {
        shared.push(`[${heading}](#drover-${first.replaceAll(' ', '-')})`)
        return []
      }
      printedAt.set(own.join(), name)
      return heading === 'Options' ? own : [`| **${heading}** | | | |`, ...own]
    })
    return [
      `## drover ${name}`,
      `${summary}. ${description}`,
      operands && `Usage: \`drover ${name} [options] ${operands}\``,
      ['```sh', ...examples, '```'].join('\n'),
      rows.length > 0 &&
        ['| Flag | Variable | Default | Description |', '|---|---|---|---|', ...rows].join('\n'),
      shared.length > 0 && `It also accepts these groups of options: ${shared.join(', ')}.`,
    ]
      .filter(Boolean)
      .join('\n\n')
  })
  return `# Commands and options

This page lists every command and its options, and is generated from the option tables by \`node tools/docs.ts\`.
\`drover help COMMAND\` shows a command's most common options, and \`drover COMMAND --help-all\` shows all of them.

An option takes its value from the first of these sources that has one:

1. The flag. For a list, separate the values with commas or repeat the flag. \`--no-NAME\` disables a boolean option.
2. The environment variable. A boolean is \`true\` or \`false\`.
3. The [cluster file](cluster-file.md) (\`--config FILE\` or \`DROVER_CONFIG\`), for this machine (\`--machine\`).
4. The default.

Commands can share an environment, because each ignores the options of the others. A name that
no command recognises is an error. \`drover config show COMMAND\` prints each effective value and its source.

${sections.join('\n\n')}
`
}

export function renderLimits(): string {
  const uses = commands.flatMap((command) => {
    const { values } = resolveOptions(command.options, { args: [], environment: {} })
    return listLimits(command, values).map(({ what, value, unit, over, flag }) => ({
      command: command.name,
      row: `| ${what.replaceAll('|', '\\|')} | ${formatQuantity(value, unit)} | ${over} | ${flag === null ? '' : `\`${flag}\``} |`,
    }))
  })
  // `dev` runs the code of roles, so it is named only for limits of its own.
  const limits = [...Map.groupBy(uses, ({ row }) => row)].map(([row, users]) => {
    const names = users.map(({ command }) => command)
    const others = names.filter((name) => name !== 'dev')
    return { row, names: others.length > 0 ? others : names }
  })
  const rank = ({ names }: (typeof limits)[number]): number =>
    names.length * commands.length + commands.findIndex(({ name }) => name === names[0])
  const groups = Map.groupBy(
    limits.toSorted((a, b) => rank(a) - rank(b)),
    ({ names }) => names.join(', '),
  )
  const sections = [...groups].map(([names, rows]) =>
    [
      `## drover ${names}`,
      '',
      '| limit | value | when exceeded | option |',
      '|---|---|---|---|',
      ...rows.map(({ row }) => row),
      '',
    ].join('\n'),
  )
  return `# Limits

This page lists each limit once, under the commands that have it, and says what happens when it is exceeded. Those that several
commands share come last. \`dev\` also has the limits of the roles that it runs. The page is generated by
\`node tools/docs.ts\` from the same tables that the code uses.

At a limit on capacity a request waits, and fails with \`-32002\` if \`--request-timeout\` passes first. A request that
is too large is rejected. The process keeps running in both cases. Limits that list an option are
configurable, and \`drover config show COMMAND\` prints their effective values.

${sections.join('\n')}`
}

export function renderMetrics(): string {
  const rows = declaredMetrics().map(
    ({ name, kind, labels, help }) => `| \`${name}\` | ${kind} | ${labelsText(labels)} | ${help} |`,
  )
  const conditions = Object.entries(CONDITIONS).map(([code, { message, remedy, ready }]) => {
    const roles = rolesWith(code).join(', ') || 'any'
    return `| \`${code}\` | ${roles} | ${message} | ${ready === 'unready' ? '503' : '200'} | ${remedy} | ${alertLink(code as ConditionCode)} |`
  })
  return `# Metrics

This page lists Drover's metrics and health conditions. It is generated from their declarations by
\`node tools/docs.ts\`.

Each process serves its metrics at \`/metrics\`, in the Prometheus text format. A counter with one label starts at 0
for every value, so \`increase()\` includes the first event. Other series appear when they are first used.

Every process also exports the standard \`process_*\` and \`nodejs_*\` series of the Prometheus client for Node.js.
The \`nodejs_*\` series describe the main thread, from the first scrape on; \`drover_thread_*\` covers the worker
threads. A scrape waits at most ${SNAPSHOT_TIMEOUT_MS} ms for a busy thread, and then uses the values that it last reported.

Latency histograms have 12 buckets per decade from 10 µs to 330 s, so \`histogram_quantile()\` is within 25 % of the
true value. The two \`*_call_duration_seconds\` have only 6 per decade, up to 33 s, for each method that has been
called. For those, \`histogram_quantile()\` is within 50 % in the worst case, and Drover's dashboard is within 25 %.

| name | type | labels | description |
|---|---|---|---|
${rows.join('\n')}

## Calls

A gateway counts each call once, with the label \`source\` for [who answered](../operations/dashboard.md#reads-served-without-the-node):
${SOURCES.map((source) => `\`${source}\``).join(', ')}. A method that is neither in the [method table](methods.md) nor in the
pass-through table has the label \`other\`. The calls of the last two sources also count in
\`drover_gateway_forwarded_calls_total\`, with one of these reasons:

| reason | meaning |
|---|---|
${Object.entries(FORWARD_REASONS)
  .map(([reason, text]) => `| \`${reason}\` | ${text} |`)
  .join('\n')}

[Retryable errors](retry-reasons.md) lists the reasons of \`drover_rpc_retryable_errors_total\`.

## Conditions

A degraded process reports a health condition, which has the same code everywhere:

* the gauge \`drover_replica_condition\`, \`drover_master_condition\`, \`drover_gateway_condition\` or, in any process,
  \`drover_gossip_condition\` is 1 for that code;
* the process logs one line when the condition starts and another when it clears;
* \`/ready\` returns 503 with the reason, if traffic should go to other processes;
* \`drover status\` shows it;
* if it lasts, its [alert](../operations/monitoring.md#alerts) fires with that code.

| code | role | meaning | \`/ready\` | remedy | alert |
|---|---|---|---|---|---|
${conditions.join('\n')}
`
}

function renderRetryReasons(): string {
  const rows = Object.entries(RETRY_REASONS).map(
    ([reason, { message, cause, remedy }]) => `| \`${reason}\` | ${message} | ${cause} | ${remedy} |`,
  )
  return `# Retryable errors

Drover responds with \`-32005\` only if the same request can succeed later. This page lists every reason, and is
generated from their table by \`node tools/docs.ts\`. [Retries](../develop/retries.md) describes how to retry.

Each message ends with \`, try again\`, and may have details in parentheses before that. The HTTP status is usually 503 if all
calls of a request failed in this way, and otherwise 200. Gateways and replicas count the errors in
\`drover_rpc_retryable_errors_total\`, with the reason as its label.

| reason | message | cause | if it persists |
|---|---|---|---|
${rows.join('\n')}

## Final errors

Where a retry cannot help, the HTTP status is 200, and the error is not one of the above:

* A node's error, such as that for pruned state, reaches the caller as it is, [in geth's words](differences-from-geth.md).
* A request that outlasts \`--request-timeout\` fails with geth's \`-32002\`.
* A request that exceeds a size limit fails with a message that [states the limit](limits.md).
* If an option is missing, the error has the code \`-32000\` and names the option:

| missing | calls that fail | [condition](metrics.md#conditions) |
|---|---|---|
| a gateway's \`--masters\` | transactions, and reads that only a node can serve | \`gateway/no-masters\` |
| a replica with \`--serve state\` or \`--serve index\`, where none stores everything | those that read the missing part | \`gateway/part-missing\` |
| an attached replica's \`--masters\` | reads of state from before the feed, unless a gateway forwards them | \`replica/no-masters\` |
| \`--trie\` | proofs and simulations, unless a gateway forwards them | |
| \`--private-relays\` | private transactions | |

With [gossip](../internals/gossip.md), a master or replica can join at any time. The first two cases then report their condition, but
their errors are retryable.
`
}

export function renderRpc(): string {
  const rows = Object.entries(METHODS).map(([name, method]) => {
    const { params, result, text } = signatureOf(method)
    const typed = params.map((param) => {
      const type = typeText(param)
      return param.name === param.type ? type : `${param.name}: ${type}`
    })
    return `| \`${name}\` | ${typed.join(', ')} | ${typeText(result)} | ${text} | ${servedBy(method)} |`
  })
  const types = Object.entries(TYPES).flatMap(([name, type]) =>
    'description' in type ? [`| ${name} | ${type.description} |`] : [],
  )
  return `# JSON-RPC methods

This page lists the JSON-RPC methods that Drover supports. It is generated from the method table by
\`node tools/docs.ts\`, and \`rpc.discover\` returns the same list as an [OpenRPC](https://open-rpc.org) document.

\`?\` marks an optional parameter, or a result that may be \`null\`. Capitalised types are those of the
[execution API](https://ethereum.github.io/execution-apis/), and the other types are explained at the end.

Where the last column lists both "replica" and "node", the node serves only what no
replica has: pending state, its transaction pool, and data older than the feed. That requires a gateway that is linked
to a master. Over a WebSocket, Drover also supports \`eth_subscribe\`, \`eth_unsubscribe\` and \`debug_subscribe\`
([subscriptions](../develop/subscriptions.md)). A gateway also [passes through](../operations/forwarding.md) the node's other read-only methods.

| method | parameters | result | description | served by |
|---|---|---|---|---|
${rows.join('\n')}

| type | description |
|---|---|
${types.join('\n')}

${renderEffects()}`
}

function typeText({ type, isList, mayBeNull }: Signature['result']): string {
  return `${type}${isList ? '[]' : ''}${mayBeNull ? '?' : ''}`
}

function servedBy({ where, forwarded }: Method): string {
  if (where === 'master') return 'node'
  if (where === 'gateway') return 'gateway, replica'
  return forwarded ? 'replica, node' : 'replica'
}

function alertLink(code: ConditionCode): string {
  const entry = CONDITION_ALERTS[code]
  return entry === 'none' ? entry : `[${entry.alert}](${runbookOf(entry.alert).replace('docs', '..')})`
}

/** Formats a metric's labels and their values. Values that come from a table in the code are not listed. */
function labelsText(labels: Metric['labels']): string {
  return Object.entries(labels)
    .map(([name, values]) => `\`${name}\`${values.length === 0 ? '' : `: ${values.join(', ')}`}`)
    .join('; ')
}

const FAULT = /(?:new Fault\(\s*|errorReply\(\s*|code: )'([a-z-]+\/[a-z-]+)'/g

/** Reports the error codes that are thrown but not documented, or documented but never thrown. */
export function errorCodeDrift(page: string): string[] {
  const thrownCodes = new Set(
    sources().flatMap((file) => [...readFileSync(file, 'utf8').matchAll(FAULT)].map(([, code]) => code)),
  )
  const documented = new Set([...page.matchAll(/^\| `([a-z-]+\/[a-z-]+)` \|/gm)].map(([, code]) => code))
  return [
    ...[...thrownCodes]
      .filter((code) => !documented.has(code))
      .map((code) => `docs/reference/errors.md does not explain ${code}`),
    ...[...documented]
      .filter((code) => !thrownCodes.has(code))
      .map((code) => `docs/reference/errors.md explains ${code}, which nothing throws`),
  ]
}

/** Returns a renderer for a hand-written page, which replaces only the text of its section `heading`. */
function withSection(heading: string, render: () => string): (file: string) => string {
  const section = new RegExp(`(?<=\\n## ${heading}\\n)[^]*?(?=\\n## |$)`)
  return (file) => {
    const page = readFileSync(file, 'utf8')
    if (!section.test(page)) throw new Error(`${file} has no section "${heading}"`)
    return page.replace(section, () => `\n${render()}\n`)
  }
}

const GENERATED: Readonly<Record<string, (file: string) => string>> = {
  'docs/reference/cluster-file.md': withSection('Keys', renderKeys),
  'docs/reference/ports.md': withSection('Listeners', renderListeners),
  'docs/reference/cli.md': renderOptions,
  'docs/reference/limits.md': renderLimits,
  'docs/reference/metrics.md': renderMetrics,
  'docs/reference/retry-reasons.md': renderRetryReasons,
  'docs/reference/methods.md': renderRpc,
  'docs/reference/forwarded-methods.md': renderForwardedMethods,
  [RUNBOOKS]: renderRunbooks,
}

/** Reports stale generated pages and mismatched error codes, for `npm run check`. */
export async function checkGeneratedDocs(): Promise<readonly string[]> {
  const stale = Object.entries(GENERATED)
    .filter(([file, render]) => !existsSync(file) || readFileSync(file, 'utf8') !== render(file))
    .map(([file]) => `${file} is stale: run node tools/docs.ts`)
  return [...stale, ...errorCodeDrift(readFileSync('docs/reference/errors.md', 'utf8'))]
}

if (import.meta.main)
  for (const [file, render] of Object.entries(GENERATED)) writeFileSync(file, render(file))
