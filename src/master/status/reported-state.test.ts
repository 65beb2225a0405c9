import assert from 'node:assert/strict'
import test from 'node:test'
import { silent } from '#base/io/logger.ts'
import { PHASES } from '#cluster/feed/records/records.ts'
import { ReportedState } from './reported-state.ts'

/** Creates the state, and a list of what each heartbeat would have reported. */
function createState() {
  const announced: string[] = []
  const reported: ReportedState = new ReportedState({
    log: silent,
    conditions: { set() {} },
    sendHeartbeat: () => announced.push(reported.maintaining ? 'maintaining' : reported.phase),
    statusChanged() {},
  })
  return { reported, announced }
}

test('setPhase never leaves draining', () => {
  const { reported, announced } = createState()
  for (const phase of ['serving', 'draining', ...PHASES] as const) reported.setPhase(phase)
  assert.equal(reported.phase, 'draining')
  assert.deepEqual(announced, ['serving', 'draining'])
})

test('endMaintenance announces syncing, and never the phase from before the lease', () => {
  const { reported, announced } = createState()
  reported.setPhase('serving')
  reported.setMaintaining(true)
  reported.endMaintenance()
  assert.deepEqual([...new Set(announced.slice(1))], ['maintaining', 'syncing'])
})
