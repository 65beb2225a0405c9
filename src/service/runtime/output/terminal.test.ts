import assert from 'node:assert/strict'
import test from 'node:test'
import { openScreen } from '#cli/status/screen.ts'
import { createSteps } from '#cli/dev/start-progress.ts'
import { startStatusLine } from '#cli/dev/status-line.ts'
import { createLogger } from '#base/telemetry/node/logger.ts'
import { startProgress } from './progress.ts'
import { isStyled } from './terminal.ts'

const ESCAPE = '\u001b'

const WRITERS: Record<string, (out: NodeJS.WriteStream) => unknown> = {
  'the text log': (out) =>
    createLogger({
      level: 'info',
      format: 'text',
      styled: isStyled(out),
      write: (line) => out.write(line),
    }).warn('a'),
  'a progress bar': (out) => startProgress(out).end('done'),
  'the status line of drover dev': (out) => startStatusLine(['http://127.0.0.1:1'], out),
  'the start of drover dev': (out) => void createSteps(out)('feed', []),
}

for (const [name, write] of Object.entries(WRITERS))
  test(`${name} uses escape codes only on a capable terminal without NO_COLOR`, async (t) => {
    for (const [isTTY, env, isExpected] of [
      [true, {}, true],
      [true, { NO_COLOR: '' }, true],
      [true, { NO_COLOR: '1' }, false],
      [true, { TERM: 'dumb' }, false],
      [false, {}, false],
    ] as const) {
      const mocked = t.mock.property(process, 'env', env)
      const { promise, resolve } = Promise.withResolvers<string>()
      const running = write({ isTTY, columns: 80, write: resolve } as unknown as NodeJS.WriteStream)
      mocked.mock.restore()
      const output = await promise
      ;(running as { stop(): void } | undefined)?.stop()
      assert.equal(output.includes(ESCAPE), isExpected, JSON.stringify({ isTTY, env }))
    }
  })

test('the screen of status --watch renders without colors', () => {
  let output = ''
  const terminal = { columns: 9, rows: 9, write: (text: string) => (output += text) !== '' }
  openScreen(terminal as Parameters<typeof openScreen>[0], { color: false }).draw(['● good'])
  assert.ok(output.includes('● good'))
})
