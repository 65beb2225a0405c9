import assert from 'node:assert/strict'
import { PassThrough } from 'node:stream'
import test from 'node:test'
import { onQuitKey, openScreen } from './screen.ts'

test('openScreen clips lines to the terminal size and restores the terminal on close', () => {
  let written = ''
  const terminal = { columns: 5, rows: 3, write: (text: string) => (written += text) !== '' }
  const screen = openScreen(terminal as unknown as Parameters<typeof openScreen>[0], { color: true })
  screen.draw(['● longer', 'two', 'three'])
  screen.close()
  const enter = '\u001b[?1049h\u001b[?25l'
  const drawn = '\u001b[H\u001b[32m●\u001b[0m lon\u001b[K\r\ntwo\u001b[K\r\n\u001b[J'
  assert.equal(written, `${enter}${drawn}\u001b[?25h\u001b[?1049l`)
})

test('onQuitKey reacts to q and Ctrl-C only, and restores line mode', () => {
  const modes: boolean[] = []
  const keyboard = Object.assign(new PassThrough(), { setRawMode: (raw: boolean) => modes.push(raw) })
  let quits = 0
  const restore = onQuitKey(keyboard, () => quits++)
  const press = (key: string): number => {
    keyboard.emit('data', Buffer.from(key))
    return quits
  }
  assert.deepEqual(['x', 'q', '\u0003'].map(press), [0, 1, 2])
  restore()
  assert.equal(press('q'), 2)
  assert.deepEqual(modes, [true, false])
})
