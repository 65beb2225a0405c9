/** Plays every sequence of outcomes against `decide`, in every situation, and checks its invariants at each step. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Fault, toFaultCode } from '#base/lib/fault.ts'
import type { BlockRejection } from '#master/execute/messages.ts'
import { type Failure, mismatch, PRUNED, type Prover, unavailable } from './prover.ts'
import {
  decide,
  isExecution,
  isStoreMismatch,
  mayBeWrongResponse,
  REFUSAL_TIMEOUT_MS,
  type Situation,
  STATE_WAIT_MS,
  type Step,
} from './decide.ts'

const failed = (code: string): Failure => unavailable(new Fault(toFaultCode(`master/${code}`), code))
const WRONG_ROOT = mismatch({ field: 'stateRoot' } as BlockRejection)
const INCOMPLETE = mismatch({ field: 'witness', isInconclusive: true } as BlockRejection)
const NOT_OFFERED = unavailable('not offered')
const REFUSALS = ['client-error', 'client-busy', 'client-bad-response'].map(failed)
const OUTCOMES: Record<Prover['basis'], readonly Failure[]> = {
  store: [{ ...failed('store-not-ready'), isBlocking: true }, NOT_OFFERED, WRONG_ROOT, ...REFUSALS],
  node: [NOT_OFFERED, PRUNED, WRONG_ROOT, INCOMPLETE, ...REFUSALS],
  replica: [PRUNED, INCOMPLETE, failed('no-replica')],
  changes: [NOT_OFFERED, PRUNED, failed('client-busy')],
}
const proversOf = (...bases: Prover['basis'][]) => bases.map((basis) => ({ basis }) as Prover)
const ORDERS = [
  proversOf('store', 'node', 'node', 'replica', 'changes', 'changes'),
  proversOf('node', 'replica', 'changes'),
  proversOf('changes', 'store', 'node', 'replica', 'changes'), // execution and one source are backing off
]
const BOTH = [true, false]
const STORES = BOTH.flatMap((isProven) =>
  BOTH.map((isOverdue) => ({ isProven, isOverdue, failure: failed('store-not-ready') })),
)
const NODES = BOTH.flatMap((servesState) => BOTH.map((servesChanges) => ({ servesState, servesChanges })))

/** Calls `check` for each step that can follow. */
function explore(now: Situation, check: (step: Step, now: Situation) => void): void {
  const step = decide(now)
  check(step, now)
  const next: Situation[] = []
  if (step.kind === 'proveContents') {
    const attempts = now.attempts.filter((tried) => !mayBeWrongResponse(tried))
    next.push({ ...now, contents: 'unproven' }, { ...now, contents: 'proven', attempts })
  } else if (step.kind === 'try') {
    const { prover } = step
    const isUnserved = prover.basis === 'node' && !now.node.servesState
    for (const outcome of isUnserved ? [failed('no-state')] : OUTCOMES[prover.basis])
      next.push({ ...now, attempts: [...now.attempts, { ...outcome, prover }] })
  }
  for (const one of next) explore(one, check)
}

/** Tests that `holds` is true in every step that `applies` to, and that there are such steps. */
function invariant(
  name: string,
  applies: (step: Step, now: Situation) => unknown,
  holds: (now: Situation, step: Step) => unknown,
): void {
  test(`decide ${name}`, () => {
    let cases = 0
    const check = (step: Step, now: Situation): void => {
      if (applies(step, now) && ++cases && !holds(now, step)) assert.fail(JSON.stringify({ step, now }))
    }
    for (const provers of ORDERS)
      for (const store of [undefined, ...STORES])
        for (const node of NODES)
          for (const refusedMs of [0, REFUSAL_TIMEOUT_MS, STATE_WAIT_MS])
            for (const isTrusted of BOTH)
              explore(
                { provers, store, node, refusedMs, isTrusted, attempts: [], contents: undefined },
                check,
              )
    assert.ok(cases > 0)
  })
}

const tries = (step: Step, basis: Prover['basis']) => step.kind === 'try' && step.prover.basis === basis
const hasTried = ({ attempts }: Situation, prover: Prover) => attempts.some((one) => one.prover === prover)
const isBlocked = ({ attempts }: Situation) => attempts.some(({ isBlocking }) => isBlocking)
const kindsOf = ({ attempts }: Situation) => attempts.filter(isExecution).map(({ kind }) => kind)

invariant(
  'tries each prover once',
  (step) => step.kind === 'try',
  (now, step) => step.kind === 'try' && !hasTried(now, step.prover),
)
invariant(
  'proves the contents before it does without trusted execution',
  (step, now) => tries(step, 'changes') || (step.kind === 'try' && !now.isTrusted),
  (now) => now.contents === 'proven',
)
invariant(
  'does not let a brief refusal cost a block its rules',
  (step, now) => tries(step, 'changes') && now.isTrusted && now.refusedMs === 0,
  (now) =>
    now.attempts
      .filter(isExecution)
      .every((one) => !one.error || mayBeWrongResponse(one) || now.attempts.some(isStoreMismatch)),
)
invariant(
  "uses a replica's state only for a pruned block that has not failed, under trusted rules",
  (step) => tries(step, 'replica'),
  (now) => now.isTrusted && kindsOf(now).includes('pruned') && !kindsOf(now).includes('mismatch'),
)
invariant(
  'prefers a store that is nearly ready to a replica',
  (step) => tries(step, 'replica'),
  ({ store }) => !store?.isProven || store.isOverdue,
)
invariant(
  'reports no gap while the store may prove the block, or has rejected it',
  (step) => step.kind === 'gap',
  (now) =>
    now.store?.isOverdue !== false && kindsOf(now).includes('pruned') && !kindsOf(now).includes('mismatch'),
)
invariant(
  'tries a replica before it reports a gap',
  (step, now) => step.kind === 'gap' && now.isTrusted,
  (now) => now.attempts.some(({ prover }) => prover.basis === 'replica'),
)
invariant(
  'stops only after execution and every source of changes',
  (step, now) =>
    (step.kind === 'stop' || (step.kind === 'wait' && step.isStop && !isBlocked(now))) &&
    now.contents === 'proven',
  (now) =>
    kindsOf(now).length > 0 && now.provers.every((one) => one.basis !== 'changes' || hasTried(now, one)),
)
invariant(
  'does not stop because the node is overloaded',
  (step) => step.kind === 'stop',
  (now) => now.attempts.every((one) => isExecution(one) || one.error === undefined),
)
invariant(
  'skips a disproved block only if its contents are proven and execution lacked nothing',
  (step) => step.kind === 'stop' && step.isDisproved && step.maySkip,
  (now) =>
    now.contents === 'proven' && now.attempts.some(({ rejection }) => rejection === WRONG_ROOT.rejection),
)
invariant(
  'asks for a witness after a mismatch on the store only if neither the rules nor the response explain it',
  (step, now) => tries(step, 'node') && now.attempts.some(isStoreMismatch),
  (now) => now.isTrusted && now.contents !== undefined,
)
invariant(
  'tries nothing after a blocking failure',
  (_, now) => isBlocked(now),
  (_, step) => step.kind === 'wait',
)
