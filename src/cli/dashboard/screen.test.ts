import assert from 'node:assert/strict'
import test from 'node:test'
import { openScreen } from './screen.ts'

test('a picture is cut to the terminal, which is left as it was found', () => {
  let written = ''
  const terminal = { columns: 5, rows: 3, write: (text: string) => (written += text) !== '' }
  const screen = openScreen(terminal as unknown as Parameters<typeof openScreen>[0])
  screen.draw(['● longer', 'two', 'three'])
  screen.close()
  const enter = '\u001b[?1049h\u001b[?25l'
  const picture = '\u001b[H\u001b[32m●\u001b[0m lon\u001b[K\r\ntwo\u001b[K\r\n\u001b[J'
  assert.equal(written, `${enter}${picture}\u001b[?25h\u001b[?1049l`)
})
