/** Mutants of a gateway group's head switch, grouped by the scenario or test that must catch them. */
import type { Mutant, TestedMutant } from './mutants.ts'

type Row = readonly [name: string, find: string, replace: string]

function mutantsOf(scenario: string, file: string, rows: readonly Row[]): Mutant[] {
  return rows.map(([name, find, replace]) => ({
    name: `head-switch: ${name}`,
    file: `src/${file}.ts`,
    find,
    replace,
    caughtBy: ['P3'],
    scenario,
    seedsMin: scenario === 'head-switch-machines' ? 5_000 : 600,
  }))
}

function tested(words: string, file: string, [name, find, replace]: Row): TestedMutant {
  return {
    name: `head-switch: ${name}`,
    file: `src/${file}.ts`,
    find,
    replace,
    test: ['src/sim/head-switch/gateway-group.sim.test.ts', words],
  }
}

const CLOSE = 'holder.untilMs = -Infinity // only'
const DATE = 'request.sentMs + forMs'
const GRANT = '      acceptLease(holder, message)'
const ALL_BACK = 'silent.length === 0'
const RECORDED = '!isRecorded(view, to)'

export const headSwitchMutants: readonly (Mutant | TestedMutant)[] = [
  ...mutantsOf('head-switch-machines', 'gateway/head/leases/holder', [
    [
      'a closed gateway that requests a lease again returns to the old head',
      'const nonce = ++holder.nonce',
      'const nonce = ++holder.nonce; if (holder.round.step % 2 && nowMs > holder.requests.at(-1)?.sentMs + 1) holder.untilMs = nowMs + 1',
    ],
    ['a gateway keeps binding requests after it confirms a close', CLOSE, '//'],
    ['a lease stays valid until a timer fires', 'arrivedMs < holder.untilMs', 'holder.untilMs > -Infinity'],
    [
      'a lease is dated from its arrival',
      GRANT,
      `${GRANT}; if (message.forMs) holder.untilMs = nowMs + message.forMs`,
    ],
    ['a lease is dated from the newest request', DATE, 'holder.requests.at(-1).sentMs + forMs'],
    [
      'any lease serves the paused requests',
      GRANT,
      `${GRANT}; holder.untilMs = Math.max(holder.untilMs, nowMs)`,
    ],
    [
      'a lease from an earlier round is accepted',
      'holder.round) < 0)',
      "holder.round) < 0 && message.kind !== 'lease')",
    ],
    ['an expired lease is reported as valid', 'valid: bind(holder, nowMs)', 'valid: bind(holder, -1)'],
    ['a report omits the latest head', 'high: holder.head', 'high: undefined'],
  ]),
  ...mutantsOf('head-switch-machines', 'gateway/head/leases/coordinator', [
    ['a head switch does not wait for an unresponsive gateway', ALL_BACK, `${ALL_BACK} || phase.ticks > 1`],
    ['a majority of releases is enough', ALL_BACK, '2 * silent.length < view.gateways.size'],
    ['the wait for a lease to expire ignores clock drift', 'ms * CLOCK_RATIO_MAX', 'ms'],
    ['the coordinator does not track an issued lease', 'if (forMs > 0) gateway', 'if (false) gateway'],
    [
      'a release from an earlier round is accepted',
      "isOfRound && view.phase.kind === 'closing'",
      "message.round.step % 2 && view.phase.kind === 'closing'",
    ],
    ['a coordinator does not check its authority', 'nowMs >= view.authorityUntilMs', 'false'],
    ['a new coordinator does not wait for older leases', 'nowMs + withClockDrift(leaseMsMax)', 'nowMs'],
    ['a gateway gets a lease before it is recorded', RECORDED, 'false'],
    [
      'a gateway with zero-length leases is not recorded',
      RECORDED,
      `(nowMs >= gateway.shortUntilMs && ${RECORDED})`,
    ],
    ['a gateway gets a lease while it is being removed', ' && writing.members.includes(id)', ''],
    ['a member is removed without a floor', 'latest(ledger.floor, phase.served)', 'ledger.floor'],
    [
      "a takeover starts at a replica's head instead of the feed's end",
      'if (input.isEnd) view.end',
      'view.end',
    ],
  ]),
  ...mutantsOf('head-switch-gateways', 'gateway/group/leader-election', [
    [
      'a doubted coordinator is replaced immediately',
      'withClockDrift(leaseTimings(old.leaseMsMax).authorityMs)',
      '0',
    ],
    [
      'a coordinator ignores that it is marked as doubted',
      'const { record, order } = stored',
      'const { order } = stored, record = { ...stored.record, isDoubted: false }',
    ],
    ['a successor loses the member list', 'old?.members ?? [id]', '[id]'],
  ]),
  ...mutantsOf('head-switch-gateways', 'gateway/group/gateway-group', [
    ['a request is bound without a lease', 'head?.isOwn ? head : this.#lease.bind(arrivedMs)', 'head'],
  ]),
  ...mutantsOf('gateways', 'gateway/gateway', [
    ['each gateway serves its own head', 'gatewayGroup ?? createHead(', 'createHead('],
  ]),
  tested('lagging replicas', 'gateway/group/coordinator-term', [
    "a new coordinator does not read the feed's end",
    'deps.feeds.readEndsAgain()',
    '',
  ]),
  tested('longer leases', 'gateway/group/leader-election', [
    'a successor waits only for its own lease duration',
    'Math.max(old?.leaseMsMax ?? 0, leaseDurationMs)',
    'leaseDurationMs',
  ]),
  tested('another chain', 'gateway/head/leases/succession', [
    'a feed switch may drop the finalized block',
    'has(served.finalized) !== true',
    'false',
  ]),
  tested('is being written', 'gateway/head/leases/coordinator', [
    'the old feed keeps advancing during a feed switch',
    ' || isSwitching',
    '',
  ]),
]
