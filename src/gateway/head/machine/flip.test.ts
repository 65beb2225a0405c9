import { test } from 'node:test'
import { createFlip, stepFlip } from './flip.ts'
import { headIn, printHead, replay, type Talk } from './testing/conversation.ts'

test('stepHeadSwitch matches the scripts in testdata/flip.txt', () => replay('flip', start))

function start(): Talk {
  const view = createFlip()
  return (line) => {
    const [kind, value = ''] = line.split(' ')
    if (kind === 'served') return [view.served === undefined ? 'not now' : printHead(view.served)]
    const effects =
      kind === 'end'
        ? stepFlip(view, { kind: 'endApplied', position: Number(value) })
        : stepFlip(view, { kind: 'propose', head: headIn(value) })
    return effects.map((effect) => `${effect.kind} ${printHead(effect.head)}`)
  }
}
