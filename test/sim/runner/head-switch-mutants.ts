/** Mutants of a gateway group's head switch, grouped by the scenario or test that must catch them. */
import type { Mutant, TestedMutant } from './mutants.ts'

type Row = readonly [name: string, find: string, replace: string]

function mutantsOf(scenario: string, file: string, rows: readonly Row[]): Mutant[] {
  return rows.map(([name, find, replace]) => ({
    ...{ name: `head-switch: ${name}`, file: `src/${file}.ts`, find, replace },
    ...{ caughtBy: ['P3'], scenario, seedsMin: scenario === 'head-switch-machines' ? 5_000 : 600 },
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
      'a closed gateway that asks again goes back to the old head',
      'const nonce = ++holder.nonce',
      'const nonce = ++holder.nonce; if (holder.round.step % 2 && nowMs > holder.requests.at(-1)?.sentMs + 1) holder.untilMs = nowMs + 1',
    ],
    ['a gateway confirms a close and binds on', CLOSE, '//'],
    [
      'a grant ends by a timer that has not fired',
      'arrivedMs < holder.untilMs',
      'holder.untilMs > -Infinity',
    ],
    [
      'a grant is dated from its arrival',
      GRANT,
      `${GRANT}; if (message.forMs) holder.untilMs = nowMs + message.forMs`,
    ],
    ['a grant is dated from the newest ask', DATE, 'holder.requests.at(-1).sentMs + forMs'],
    [
      'any grant serves the held requests',
      GRANT,
      `${GRANT}; holder.untilMs = Math.max(holder.untilMs, nowMs)`,
    ],
    [
      'a grant of an earlier round counts',
      'holder.round) < 0)',
      "holder.round) < 0 && message.kind !== 'lease')",
    ],
    ['a grant that is over is reported as valid', 'valid: bind(holder, nowMs)', 'valid: bind(holder, -1)'],
    ['a report leaves out the latest head', 'high: holder.head', 'high: undefined'],
  ]),
  ...mutantsOf('head-switch-machines', 'gateway/head/leases/coordinator', [
    ['a silent gateway is left out', ALL_BACK, `${ALL_BACK} || phase.ticks > 1`],
    ['a majority of releases is enough', ALL_BACK, '2 * silent.length < view.gateways.size'],
    ['the wait for a grant leaves out the drift of clocks', 'ms * CLOCK_RATIO_MAX', 'ms'],
    ['a grant is not noted', 'if (forMs > 0) gateway', 'if (false) gateway'],
    [
      'a release of an earlier round counts',
      "isOfRound && view.phase.kind === 'closing'",
      "message.round.step % 2 && view.phase.kind === 'closing'",
    ],
    ['a coordinator does not check its authority', 'nowMs >= view.authorityUntilMs', 'false'],
    ['a new coordinator does not wait for older grants', 'nowMs + withClockDrift(leaseMsMax)', 'nowMs'],
    ['a gateway gets a grant before it is recorded', RECORDED, 'false'],
    [
      'a gateway with grants of no length is not recorded',
      RECORDED,
      `(nowMs >= gateway.shortUntilMs && ${RECORDED})`,
    ],
    ['a gateway gets a grant while it is being removed', ' && writing.members.includes(id)', ''],
    ['a member is removed without a floor', 'latest(ledger.floor, phase.served)', 'ledger.floor'],
    ["a takeover begins at a replica's head, not at the feed's end", 'if (input.isEnd) view.end', 'view.end'],
  ]),
  ...mutantsOf('head-switch-gateways', 'gateway/group/leader-election', [
    ['a doubted coordinator is replaced at once', 'withClockDrift(timesOf(old.leaseMsMax).authorityMs)', '0'],
    [
      'a coordinator overlooks a doubt',
      'const { record, order } = stored',
      'const { order } = stored, record = { ...stored.record, isDoubted: false }',
    ],
    ['a successor forgets the members', 'old?.members ?? [id]', '[id]'],
  ]),
  ...mutantsOf('head-switch-gateways', 'gateway/group/gateway-group', [
    ['a request is bound without a grant', 'head?.isOwn ? head : this.#lease.bind(arrivedMs)', 'head'],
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
    'a successor waits only for grants of its own length',
    'Math.max(old?.leaseMsMax ?? 0, leaseDurationMs)',
    'leaseDurationMs',
  ]),
  tested('another chain', 'gateway/head/leases/succession', [
    'a switch may drop the finalized block',
    'has(served.finalized) !== true',
    'false',
  ]),
  tested('is being written', 'gateway/head/leases/coordinator', [
    'the old feed moves on during a switch',
    ' || isSwitching',
    '',
  ]),
]
