import assert from 'node:assert/strict'
import test from 'node:test'
import { registry } from '#cli/commands.ts'
import { listLimits } from '#cli/config.ts'
import { loadCommands } from '#cli/command.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { formatQuantity } from '#service/options/format.ts'
import { SECTIONS, TOP_KEYS } from '#service/cluster-file/layout.ts'
import { environmentName } from '#service/options/parse.ts'
import { cellsOf, renderCli } from './docs/cli.ts'
import { renderKeys } from './docs/cluster-file.ts'
import { errorCodeDrift } from './docs/errors.ts'
import { renderLimits, renderMetrics } from './docs.ts'

test('renderCli has one row for each option, with its variable and what every command says of it', async () => {
  const commands = await loadCommands(registry)
  const lines = renderCli(commands).split('\n')
  for (const { name, options } of commands)
    for (const spec of Object.values(options)) {
      const start = new RegExp(`^\\| \`--${spec.flag}[ \`]`)
      const [row = '', ...others] = lines.filter((line) => start.test(line))
      assert.deepEqual(others, [])
      // The benchmarks look for the variable in the page of another checkout.
      for (const text of [`\`${environmentName(spec.flag)}\``, ...Object.values(cellsOf(spec))])
        assert.ok(row.includes(text), `${name} --${spec.flag}: ${text}`)
    }
})

test('renderCli names the commands that differ from the general case', () => {
  const commands = ['1', '1', '2', '1', '1'].map((value, index) => ({
    name: `c${index}`,
    summary: 'Run',
    description: 'Runs.',
    examples: [],
    options: { size: { flag: 'size', type: 'integer', default: value, help: 'Size' } as const },
  }))
  assert.ok(renderCli(commands).includes('| `--size <n>` | `DROVER_SIZE` | `1`. **c2:** `2` | Size |'))
})

test('renderKeys names every key, and repeats no description of an option', async () => {
  const commands = await loadCommands(registry)
  const page = renderKeys(commands)
  const sections = page.split('\n### ')
  for (const [name, keys] of [['This section', TOP_KEYS] as const, ...Object.entries(SECTIONS)])
    for (const key of Object.keys(keys))
      assert.ok(sections.find((text) => text.startsWith(name))?.includes(`\`${key}\``), `${name}.${key}`)
  const descriptions = commands.flatMap(({ options }) =>
    Object.values(options).map((spec) => cellsOf(spec).help),
  )
  assert.deepEqual(
    descriptions.filter((help) => page.includes(`| ${help} |`)),
    [],
  )
})

test('errorCodeDrift reports missing, unused and repeated codes', () => {
  const entry = { cause: '', remedy: '' }
  const sections: Parameters<typeof errorCodeDrift>[1] = [
    { heading: 'A', codes: { 'a/twice': entry, 'a/unused': entry } },
    { heading: 'B', codes: { 'a/twice': entry, 'b/fine': entry } },
  ]
  assert.deepEqual(errorCodeDrift(new Set(['a/twice', 'b/fine', 'b/missing']), sections), [
    'src/base/lib/fault-codes.ts does not explain b/missing',
    'src/base/lib/fault-codes.ts explains a/unused, which nothing throws',
    'src/base/lib/fault-codes.ts explains a/twice twice',
  ])
})

test('renderMetrics lists every metric that a process serves', () => {
  const meter = createMeterRegistry()
  for (const create of [createMasterMetrics, createApplierMetrics, createGatewayMetrics]) create(meter)
  const served = meter.snapshot().map(({ name }) => name)
  const page = renderMetrics()
  assert.deepEqual(
    served.filter((name) => !page.includes(`| \`${name}\` |`)),
    [],
  )
})

test('renderLimits lists every fixed limit exactly once', async () => {
  const rows = renderLimits().replaceAll('\\|', '|').split('\n')
  for (const { limits = {} } of await loadCommands(registry))
    for (const [name, { what, value, unit, over }] of Object.entries(limits)) {
      const expected = `| ${what} | ${formatQuantity(value, unit)} | ${over} |`
      assert.equal(rows.filter((row) => row.startsWith(expected)).length, 1, name)
    }
})

/**
 * The limits of gateways and replicas that can fail a request or close a connection although a later attempt might
 * succeed, by the reason why they do not make it wait instead (docs/decisions/0049-backpressure.md).
 */
const JUSTIFIED = {
  'the memory or the file descriptors for waiting are used up, far beyond any ordinary burst': [
    'connectionsMax',
    'newConnectionsMax',
    'waitingConnectionsMax',
    'heldBytesMax',
    'scarceHeadBytesMax',
    'receivedMessagesBytesMax',
    'requestsQueuedMax',
  ],
  'the caller is the one that is slow, and its data cannot be kept forever': [
    'headTimeMaxMs',
    'requestTimeMaxMs',
    'idleTimeMaxMs',
    'webSocketIdleTimeoutMs',
    'unreadBytesMax',
    'stalledBytesMax',
    'unsentMessagesBytesMax',
    'deadlockTimeMaxMs',
    'replayTimeMaxMs',
    'queuedNotificationsBytesMax',
    'spoolTtlMs',
  ],
  'callers hold the resource for as long as they like, so a wait would not free it': ['spoolsBytesMax'],
  'the request has waited, for something that is missing rather than busy': [
    'headWaitMaxMs',
    'departedNodeTimeMaxMs',
    'outageWaitMaxMs',
    'leaseWaitMaxMs',
    'blockReadTimeoutMs',
    'headerReadsMax',
    'stalledReadsMax',
    'traceStateFetchTimeoutMs',
  ],
  "no caller's request fails": [
    'replicaLagTimeoutMs',
    'linksMax',
    'membersMax',
    'trackedTransactionsMax',
    'trackedTransactionsBytesMax',
  ],
}
const FAILS = /-3\d{4}|\b[45]\d\d\b|reject|closed|loses|abort/
/** The request's own timeout, and errors that depend on the request alone and not on the load. */
const IS_FINAL = /-3200[023]|-3260[02]|-38026|\b(413|431|1009)\b|smaller range/

test('every limit of a gateway or replica makes a request wait, gives a final error, or is justified', async () => {
  const commands = await loadCommands(registry)
  const failing = commands
    .filter(({ name }) => name === 'gateway' || name === 'replica')
    .flatMap((command) => listLimits(command, {}))
    .filter(({ over }) => FAILS.test(over) && !IS_FINAL.test(over))
    .map(({ name }) => name)
  assert.deepEqual(new Set(failing), new Set(Object.values(JUSTIFIED).flat()))
})
