import assert from 'node:assert/strict'
import test from 'node:test'
import { silent } from '#base/io/logger.ts'
import { PHASES } from '#cluster/feed/records/records.ts'
import { type Session, setPhase } from './session.ts'

test('setPhase never leaves draining', () => {
  const announced: string[] = []
  const heartbeatNow = () => announced.push(session.phase)
  const session: Session = {
    phase: 'syncing',
    deps: { log: silent },
    heartbeatNow,
    statusChanged() {},
  } as unknown as Session
  for (const phase of ['serving', 'draining', ...PHASES] as const) setPhase(session, phase)
  assert.equal(session.phase, 'draining')
  assert.deepEqual(announced, ['serving', 'draining'])
})
