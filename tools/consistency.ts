/**
 * `npm run consistency`: a consistency checker. Many concurrent callers send requests over HTTP and
 * WebSockets, and the history of all responses is checked (docs/concepts/guarantees.md#one-head).
 *
 *   --cycles N            N cycles of send, resend and receipt, on its own cluster with geth and a delayed feed
 *   --control ADDRESSES   an empty control store for that cluster, such as etcd://127.0.0.1:2379/history
 *   --url A,B [--ws C,D]  existing endpoints, queried round-robin; --ws '' uses HTTP only
 *   --reference URL       the node that is the source of truth (default: the first endpoint)
 *   --record FILE         writes the history, one JSON entry per line
 *   --file FILE           checks a recorded history
 */
import { openSync, writeSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { DEV_ACCOUNTS } from '#cli/dev/genesis.ts'
import { messageOf } from '#base/lib/fault.ts'
import { startGatewayGroup } from '#test/e2e/cluster/gateway-group.ts'
import { needs } from '#test/support/prerequisites.ts'
import { readFlags, exitWithError, integerFlag } from './lib/flags.ts'
import { type Entry, HistoryChecker, type Verdict } from '#test/consistency/checker.ts'
import { Clients } from '#test/consistency/clients.ts'
import { openAttachedGeth, runCycles } from '#test/consistency/cycles.ts'
import { injectViolations, TRANSACTION_INJECTIONS } from '#test/consistency/injected-violations.ts'
import { startProcessesFromBundle } from './release/bundle.ts'

const TOOL = 'consistency'
/** Violations are injected into this many leading entries, and into the reference node's responses. */
const INJECTION_ENTRIES_MAX = 20_000

const SENDERS = 200

const flags = readFlags(TOOL, {
  control: { type: 'string' },
  cycles: { type: 'string' },
  url: { type: 'string' },
  ws: { type: 'string' },
  reference: { type: 'string' },
  account: { type: 'string', default: DEV_ACCOUNTS[1] },
  clients: { type: 'string', default: '64' },
  seconds: { type: 'string', default: '10' },
  record: { type: 'string' },
  file: { type: 'string' },
})
const runMs = 1_000 * integerFlag(flags, 'seconds', 10)
const file = flags.record === undefined ? undefined : openSync(flags.record, 'w')
const kept: Entry[] = []
const failures = new Map<string, number>()
const common = {
  clients: integerFlag(flags, 'clients', 64),
  account: flags.account,
  record(entry: Entry): void {
    if (kept.length < INJECTION_ENTRIES_MAX || entry.kind === 'truth' || entry.kind === 'included')
      kept.push(entry)
    if (entry.kind === 'failed' && entry.reason)
      failures.set(entry.reason, (failures.get(entry.reason) ?? 0) + 1)
    if (file !== undefined) writeSync(file, `${JSON.stringify(entry)}\n`)
  },
}

const { counts, violations } = await runCheck()
const wrong = counts.answers === 0 ? ['no request received a response'] : violations
for (const [reason, count] of failures) console.log(`retried ${count} times: ${reason}`)
for (const line of wrong) console.log(`violated: ${line}`)
console.log(JSON.stringify({ ok: wrong.length === 0, ...counts }))
process.exit(wrong.length === 0 ? 0 : 1)

/** Runs the check that the flags select. */
function runCheck(): Promise<Verdict> {
  if (flags.file) return checkFile(flags.file)
  if (flags.url) return checkEndpoints(flags.url)
  if (flags.cycles) return checkCycles(integerFlag(flags, 'cycles', 0))
  return exitWithError(TOOL, 'pass --url, --cycles or --file')
}

async function checkFile(path: string): Promise<Verdict> {
  const checker = new HistoryChecker()
  try {
    for await (const line of (await open(path)).readLines()) checker.take(JSON.parse(line) as Entry)
  } catch (error) {
    exitWithError(TOOL, `${path} is not a history written by --record: ${messageOf(error)}`)
  }
  return checker.verdict()
}

async function checkEndpoints(list: string): Promise<Verdict> {
  const urls = list.split(',')
  if (urls.some((url) => URL.parse(url)?.protocol !== 'http:'))
    exitWithError(TOOL, '--url must be a list of http://HOST:PORT')
  const webSocketUrls = flags.ws?.split(',').filter(Boolean)
  const clients = new Clients({
    ...common,
    urls,
    webSocketUrls,
    reference: flags.reference ?? (urls[0] as string),
  })
  await sleep(runMs)
  return clients.stop()
}

async function checkCycles(cycles: number): Promise<Verdict> {
  const { skip } = needs('geth')
  if (skip !== undefined) exitWithError(TOOL, skip)
  await startProcessesFromBundle()
  await using stack = new AsyncDisposableStack()
  const senders = Math.min(SENDERS, Math.ceil(cycles / 5))
  const rig = await openAttachedGeth(senders, stack)
  const { urls } = stack.use(await startGatewayGroup([rig.cluster], { store: flags.control }))
  const verdict = await runCycles(rig, { cycles, senders, urls, record: common.record })
  return withInjections(verdict, injectViolations(kept, TRANSACTION_INJECTIONS))
}

function withInjections(verdict: Verdict, injected: ReturnType<typeof injectViolations>): Verdict {
  for (const { name, isFound } of injected) console.log(`injected ${name}: ${isFound ? 'found' : 'MISSED'}`)
  const missed = injected.flatMap(({ name, isFound }) => (isFound ? [] : `the checker missed ${name}`))
  return { ...verdict, violations: [...verdict.violations, ...missed] }
}
