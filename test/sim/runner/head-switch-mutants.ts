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
    seedsMin: /(gateways|restarts)$/.test(scenario) ? 600 : 5_000,
  }))
}

function tested(
  words: string,
  file: string,
  [name, find, replace]: Row,
  suite = 'sim/head-switch/gateway-group.sim.test.ts',
): TestedMutant {
  return {
    name: `head-switch: ${name}`,
    file: `src/${file}.ts`,
    find,
    replace,
    test: [suite, words],
  }
}

const forAvailability = (words: string, file: string, row: Row): TestedMutant =>
  tested(words, `gateway/${file}`, row, 'test/sim/group-availability.e2e.test.ts')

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
    ['a close does not raise the ceiling', 'holder.ceiling &&= {', 'void {'],
    ['a zero-length lease sets a ceiling', 'holder.ceiling = forMs > 0', 'holder.ceiling = true'],
    ['a ceiling outlasts its term', 'ceiling?.round.term === votingSince.term', 'ceiling'],
    ['a ceiling outlasts a removal from the voters', ' && ceiling.round.step >= votingSince.step', ''],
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
    ['a new coordinator does not wait for older leases', 'endedMs + withClockDrift(leaseMsMax)', 'endedMs'],
    ['a gateway gets a lease before it is recorded', RECORDED, 'false'],
    [
      'a gateway with zero-length leases is not recorded',
      RECORDED,
      `(nowMs >= gateway.shortUntilMs && ${RECORDED})`,
    ],
    ['a gateway gets a lease while it is being removed', '[ledger, writing].every', '[ledger].every'],
    ['a head switch does not wait for a voter without a lease', '...holders, ...uninformed', '...holders'],
    ['a reply to one close counts for the next', 'gateway.hasConfirmed = false', ';'],
    [
      'a member is removed without a floor',
      'latest(ledger.floor, raiseTo(phase.served, ledger.floor))',
      'ledger.floor',
    ],
    ["a takeover starts at a replica's head instead of the feed's end", 'if (input.isEnd) Object', 'Object'],
  ]),
  ...mutantsOf('head-switch-authority', 'gateway/head/leases/authority', [
    ['a new gateway may start a term', '    : Infinity', '    : endMs'],
    [
      'a voter starts a term before its promise expires',
      'Math.max(sinceMs, candidate.promisedUntilMs)',
      'sinceMs',
    ],
    ['a promise ignores clock drift', 'withClockDrift(forMs)', 'forMs'],
    ['a promise is counted for too long', 'sentMs + forMs', 'sentMs + 2 * forMs'],
    [
      'a restarted voter ignores its forgotten promises',
      'Math.max(endMs, candidate.forgottenUntilMs)',
      'endMs',
    ],
    [
      'a voter that has lost its disk promises for its predecessor',
      'promises.get(id)?.untilMs ?? -Infinity',
      'Math.max(...[...promises.values()].map((one) => (nameOf(one.id) === nameOf(id) ? one.untilMs : -Infinity)))',
    ],
    ['one promise is enough', 'Math.min(...promisersOf(authority)', 'Math.max(...promisersOf(authority)'],
    [
      'a voter that is being added need not promise',
      'possibleVoters(authority).filter',
      'authority.voters.filter',
    ],
    [
      'a voter that is being removed need not promise',
      'authority.writing ??= next',
      'authority.voters = authority.writing ??= next',
    ],
    ['a gateway without a valid promise becomes a voter', 'nowMs < untilMs && ', ''],
    [
      'a gateway promises while its claim is in transit',
      ' && Math.floor(term) > (candidate.claim?.term ?? 0)',
      '',
    ],
    ['a claim is forgotten when it times out', 'if (candidate.claim?.revision !== revision) ', ''],
    ['a gateway promises to a term that it has replaced', 'term >= candidate.known.term && ', ''],
    ['a claim does not stop promises to a transferred term', 'Math.floor(term) > (', 'term > ('],
    ['a restart forgets a claim', 'term }, claim, withdrawn }', 'term }, withdrawn }'],
    [
      'a gateway withdraws after its claim',
      'if (!maySupport(candidate, term)) return undefined\n  candidate.withdrawn',
      'candidate.withdrawn',
    ],
    ['a transfer drops the voters', '[holder, ...others]', '[holder]'],
    ['a transfer is accepted after a claim', ' || !maySupport(candidate, term))', ')'],
    [
      'a successor overlooks the terms before the last',
      'Math.max(sinceMs, candidate.promisedUntilMs)',
      'candidate.promisedUntilMs',
    ],
  ]),
  ...mutantsOf('head-switch-gateways', 'gateway/group/leader-election', [
    [
      'a successor assumes that all leases have expired',
      'begin(record, endedMs,',
      'begin(record, -Infinity,',
    ],
    ['a successor loses the member list', 'old?.members ?? [self.id]', '[self.id]'],
  ]),
  ...mutantsOf('head-switch-gateways', 'gateway/group/gateway-group', [
    ['a request is bound without a lease', 'head?.isOwn ? head : this.#lease.bind(arrivedMs)', 'head'],
    ['a successor resumes at a lease that had ended', 'this.#lease.heldAt(endedMs)', 'this.#lease.head()'],
  ]),
  ...mutantsOf('gateways', 'gateway/gateway', [
    ['each gateway serves its own head', 'group ?? createHead(', 'createHead('],
  ]),
  tested('lagging replicas', 'gateway/group/coordinator-term', [
    "a new coordinator does not read the feed's end",
    'deps.feeds.readEndsAgain()',
    '',
  ]),
  tested('stay behind the end', 'gateway/group/coordinator-term', [
    'a new coordinator ignores its ceiling',
    'if (ceiling && isServable)',
    'if (false)',
  ]),
  tested('ceiling is on the old feed', 'gateway/group/coordinator-term', [
    'a new coordinator proposes a ceiling on the old feed',
    'raiseTo(this.#ceiling, ledger.floor)',
    'this.#ceiling',
  ]),
  tested('stopped waiting for', 'gateway/group/leader-election', [
    'a gateway that was no voter relies on its ceiling',
    ' && includes(old.voters, self.id)',
    '',
  ]),
  tested('longer leases', 'gateway/group/leader-election', [
    'a successor waits only for its own lease duration',
    'Math.max(old?.leaseMsMax ?? 0, this.#settings.leaseDurationMs)',
    'this.#settings.leaseDurationMs',
  ]),
  forAvailability('has left starts no term', 'head/leases/authority', [
    'a restart forgets a withdrawal',
    'term }, claim, withdrawn }',
    'term }, claim }',
  ]),
  forAvailability('has filled up', 'group/hard-state', [
    'a hard state that cannot be updated is kept',
    'await truncate(disk)',
    ';',
  ]),
  forAvailability('has left starts no term', 'group/leader-election', [
    'a withdrawal is not saved',
    ' || !(await this.#save())',
    '',
  ]),
  ...mutantsOf('head-switch-restarts', 'gateway/head/leases/coordinator', [
    ['a resumed term trusts that no lease is outstanding', 'holders = members', 'holders = []'],
  ]),
  ...mutantsOf('head-switch-restarts', 'gateway/group/leader-election', [
    [
      'a resumed term serves the head of an old transfer',
      'this.#inherited = restored?.lead',
      'this.#inherited = restored?.lead && { ...restored.lead, held: restored.lead.record.floor }',
    ],
  ]),
  forAvailability('the same id', 'group/leader-election', [
    'a coordinator ignores that it is marked as doubted',
    'leaseMsMax, isDoubted: false }',
    'leaseMsMax }',
  ]),
  forAvailability('time to clear the doubt', 'group/leader-election', [
    'a doubted coordinator is replaced immediately',
    'if (ignoredMs < graceMs) return',
    '',
  ]),
  forAvailability('stopped being a voter', 'head/leases/coordinator', [
    'a member is removed while the control store is down',
    "if (input.kind === 'read') view.writing",
    'view.writing',
  ]),
  forAvailability('round trip grows', 'head/leases/coordinator', [
    'a slow voter gets no time to give up its ceiling',
    'gateway.isSuspect = gateway.mayHaveCeiling',
    'gateway.isSuspect = false',
  ]),
  forAvailability('one after the other', 'group/leader-election', [
    'a coordinator ignores the support of a doubter',
    'doubter.support > lead.followers.support()',
    'false',
  ]),
  forAvailability('gives way once', 'group/followers', [
    'a coordinator removes most voters at once',
    'isWaiting ? left',
    'false ? left',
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
