/**
 * Documentation derived from the code. `node tools/docs.ts` generates options and limits from their tables,
 * and metrics from their declarations. Error codes are documented by hand, but must be exactly the codes that
 * can be thrown.
 */
import { existsSync, globSync, readFileSync, writeFileSync } from 'node:fs'
import { limitsOf } from '#cli/config.ts'
import { registry } from '#cli/commands.ts'
import { loadCommands } from '#cli/shared/command.ts'
import { flagUsage } from '#cli/shared/options/flags.ts'
import { groupOptions } from '#cli/shared/options/help.ts'
import { environmentName, resolveOptions } from '#cli/shared/options/parse.ts'
import { quantity } from '#cli/shared/options/shown.ts'
import type { OptionSpec } from '#lib/options.ts'
import { SNAPSHOT_TIMEOUT_MS } from '#telemetry/metrics/thread-collector.ts'
import { CONDITIONS } from '#telemetry/condition-table.ts'
import { type Method, METHODS } from '#rpc/method-table.ts'
import { type Signature, signatureOf, TYPES } from '#rpc/signature.ts'
import { alerts, SEVERITIES } from './monitoring/alerts.ts'
import { declaredMetrics, type Metric, rolesWith } from './monitoring/metrics.ts'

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
  // A group is printed once, and later commands with the same options in it link to that place.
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

Generated from the option tables by \`node tools/docs.ts\`. \`drover help COMMAND\` shows a command's most common
options, and \`drover COMMAND --help-all\` shows all of them.

An option takes its value from the first of these sources that has one:

1. The flag. A list is separated by commas, or repeats its flag. \`--no-NAME\` turns a switch off.
2. The environment variable. A switch is \`true\` or \`false\`.
3. The config file that \`--config FILE\` or \`DROVER_CONFIG\` names: a JSON object of flag names and values.
4. The [control store](control.md#settings-generations-and-api-keys).
5. The default.

Commands can share one environment and one config file: each ignores the options of the others. A name that no
command has is an error. \`drover config show COMMAND\` prints each effective value and its source.

${sections.join('\n\n')}
`
}

export function renderLimits(): string {
  const sections = commands.flatMap((command) => {
    const { values } = resolveOptions(command.options, { args: [], environment: {} })
    const limits = limitsOf(command, values)
    if (limits.length === 0) return []
    const rows = limits.map(
      ({ what, value, unit, over, flag }) =>
        `| ${what.replaceAll('|', '\\|')} | ${quantity(value, unit)} | ${over} | ${flag === null ? '' : `\`${flag}\``} |`,
    )
    return [
      `## drover ${command.name}`,
      '',
      '| what | limit | over it | option |',
      '|---|---|---|---|',
      ...rows,
      '',
    ].join('\n')
  })
  return `# Limits

Made by \`node tools/docs.ts\` from the tables that the code itself reads.

A limit with an option can be changed. \`drover config show COMMAND\` shows the values in force. Above a limit
a request is refused or waits, and the process lives.

${sections.join('\n')}`
}

export function renderMetrics(): string {
  const rows = declaredMetrics().map(
    ({ name, kind, labels, help }) => `| \`${name}\` | ${kind} | ${labelsText(labels)} | ${help} |`,
  )
  const conditions = Object.entries(CONDITIONS).map(([code, { message, remedy, ready }]) => {
    const roles = rolesWith(code).join(', ') || 'any'
    return `| \`${code}\` | ${roles} | ${message} | ${ready === 'unready' ? '503' : '200'} | ${remedy} |`
  })
  return `# Metrics

Generated from the metric declarations by \`node tools/docs.ts\`. Each process serves its metrics at \`/metrics\`,
in the Prometheus text format. Counters start at 0 for every label value, so \`increase()\` includes the first
event. A gauge appears when it is first set.

Every process also exports the standard \`process_*\` and \`nodejs_*\` series of the Prometheus client for Node.js.
The \`nodejs_*\` series describe the main thread, from the first scrape on; \`drover_thread_*\` covers the worker
threads. A scrape waits at most ${SNAPSHOT_TIMEOUT_MS} ms for a busy thread, and then uses the values that it last reported.

Latency histograms have 12 buckets per decade from 10 µs to 330 s, so \`histogram_quantile()\` is within 25 % of the
true value. \`drover_replica_call_duration_seconds\` has 6 per decade up to 33 s, for each method that has been
called. There, \`histogram_quantile()\` is within 50 % in the worst case, and Drover's dashboard within 25 %.

| name | type | labels | description |
|---|---|---|---|
${rows.join('\n')}

## Conditions

A degraded process reports a health condition, which has the same code everywhere:

* the gauge \`drover_replica_condition\`, \`drover_master_condition\` or \`drover_gateway_condition\` is 1 for that code;
* the process logs one line when the condition starts and another when it clears;
* \`/ready\` returns 503 with the reason, if traffic should go to other processes;
* \`drover status\` shows it.

| code | role | meaning | \`/ready\` | remedy |
|---|---|---|---|---|
${conditions.join('\n')}

## Alerts

\`deploy/prometheus/drover.rules.yml\` defines these Prometheus alerts. In a real alert, r1 and N are replaced by
the instance and the current value.

| alert | severity | summary | description |
|---|---|---|---|
${alertRows().join('\n')}
`
}

export function renderRpc(): string {
  const rows = Object.entries(METHODS).map(([name, method]) => {
    const { params, result, text } = signatureOf(method)
    const typed = params.map((param) => {
      const type = typeText(param)
      return param.name === param.type ? type : `${param.name}: ${type}`
    })
    return `| \`${name}\` | ${typed.join(', ')} | ${typeText(result)} | ${text} | ${answeredBy(method)} |`
  })
  const types = Object.entries(TYPES).flatMap(([name, type]) =>
    'description' in type ? [`| ${name} | ${type.description} |`] : [],
  )
  return `# JSON-RPC methods

This page lists the JSON-RPC methods that Drover supports. It is generated from the method table by
\`node tools/docs.ts\`, and \`rpc.discover\` returns the same list as an [OpenRPC](https://open-rpc.org) document.

\`?\` marks an optional parameter, or a result that may be \`null\`. Capitalised types are those of the
[execution API](https://ethereum.github.io/execution-apis/), and the other types are explained at the end.

In the last column, "client" is a master's execution client. Where it is listed with "replica", it serves only what no
replica has: pending state, its transaction pool, and data older than the feed. That requires a gateway that is linked
to a master. Over a WebSocket, Drover also supports \`eth_subscribe\`, \`eth_unsubscribe\` and \`debug_subscribe\`
([subscriptions](subscriptions.md)).

| method | parameters | result | description | served by |
|---|---|---|---|---|
${rows.join('\n')}

| type | description |
|---|---|
${types.join('\n')}
`
}

function typeText({ type, isList, mayBeNull }: Signature['result']): string {
  return `${type}${isList ? '[]' : ''}${mayBeNull ? '?' : ''}`
}

function answeredBy({ where, forwarded }: Method): string {
  if (where === 'master') return 'client'
  if (where === 'gateway') return 'gateway, replica'
  return forwarded ? 'replica, client' : 'replica'
}

function alertRows(): readonly string[] {
  const example = { who: 'r1', head: 'block N', ahead: 'N blocks', serving: 'Routable replicas: N.' }
  return alerts(example).map(
    ({ name, level, title, text }) => `| \`${name}\` | ${SEVERITIES[level]} | ${title} | ${text} |`,
  )
}

/** Values that come from a table in the code are not listed. */
function labelsText(labels: Metric['labels']): string {
  return Object.entries(labels)
    .map(([name, values]) => `\`${name}\`${values.length === 0 ? '' : `: ${values.join(', ')}`}`)
    .join('; ')
}

const FAULT = /(?:new Fault\(\s*|errorReply\(\s*|code: )'([a-z-]+\/[a-z-]+)'/g

/** Error codes thrown and not documented, or documented and thrown nowhere. */
export function errorCodeDrift(page: string): string[] {
  const error = new Set(
    sources().flatMap((file) => [...readFileSync(file, 'utf8').matchAll(FAULT)].map(([, code]) => code)),
  )
  const documented = new Set([...page.matchAll(/^\| `([a-z-]+\/[a-z-]+)` \|/gm)].map(([, code]) => code))
  return [
    ...[...error]
      .filter((code) => !documented.has(code))
      .map((code) => `docs/errors.md does not explain ${code}`),
    ...[...documented]
      .filter((code) => !error.has(code))
      .map((code) => `docs/errors.md explains ${code}, which nothing throws`),
  ]
}

const GENERATED = {
  'docs/options.md': renderOptions,
  'docs/limits.md': renderLimits,
  'docs/metrics.md': renderMetrics,
  'docs/rpc.md': renderRpc,
}

/** What `npm run check` says about the docs. */
export async function checkGeneratedDocs(): Promise<readonly string[]> {
  const stale = Object.entries(GENERATED)
    .filter(([file, render]) => !existsSync(file) || readFileSync(file, 'utf8') !== render())
    .map(([file]) => `${file} is stale: run node tools/docs.ts`)
  return [...stale, ...errorCodeDrift(readFileSync('docs/errors.md', 'utf8'))]
}

if (import.meta.main) for (const [file, render] of Object.entries(GENERATED)) writeFileSync(file, render())
