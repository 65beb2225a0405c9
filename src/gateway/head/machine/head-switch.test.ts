import { test } from 'node:test'
import { createHeadSwitch, stepHeadSwitch } from './head-switch.ts'
import { headIn, printHead, replay, type ScriptStep } from './testing/script-test.ts'

test('stepHeadSwitch matches the scripts in testdata/head-switch.txt', () => replay('head-switch', start))

function start(): ScriptStep {
  const view = createHeadSwitch()
  return (line) => {
    const [kind, value = ''] = line.split(' ')
    if (kind === 'served') return [view.served === undefined ? 'none' : printHead(view.served)]
    const effects =
      kind === 'end'
        ? stepHeadSwitch(view, { kind: 'endApplied', position: Number(value) })
        : stepHeadSwitch(view, { kind: 'propose', head: headIn(value) })
    return effects.map((effect) => `${effect.kind} ${printHead(effect.head)}`)
  }
}
