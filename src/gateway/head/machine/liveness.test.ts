import { test } from 'node:test'
import { createLiveness, isAlive, type LivenessInput, livenessTickMs, stepLiveness } from './liveness.ts'
import { numberIn, replay, type ScriptStep } from './testing/script-test.ts'

test('stepLiveness matches the scripts in testdata/liveness.txt', () => replay('liveness', start))

function start(): ScriptStep {
  const view = createLiveness()
  return (line) => {
    const [kind, id = ''] = line.split(' ')
    if (kind === 'alive') return [['a', 'b', 'c'].filter((one) => isAlive(view, one)).join(' ')]
    const nowMs = numberIn(line, 'at')
    const silent = stepLiveness(view, inputOf(kind, id, nowMs))
    return [...silent.map((one) => `${one} is silent`), `next tick ${livenessTickMs(view, nowMs)}`]
  }
}

function inputOf(kind: string | undefined, id: string, nowMs: number): LivenessInput {
  if (kind === 'seen') return { kind, id, nowMs, timeoutMs: 300 }
  return kind === 'left' ? { kind, id } : { kind: 'tick', nowMs }
}
