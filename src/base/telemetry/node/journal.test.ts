import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import test from 'node:test'

const SCRIPT = `
const { createLogger, writeToStandardError } = await import('${import.meta.resolve('./logger.ts')}')
const { dev, ino } = fs.fstatSync(2)
process.env.JOURNAL_STREAM = dev + ':' + ino
for (const format of ['json', 'text'])
  for (const level of ['debug', 'info', 'warn', 'error']) createLogger({ level, format })[level]('error')
writeToStandardError('replica   | 10:00:00.000 warn  forwarded\\n')
writeToStandardError('drover: fatal\\n  continued\\n')
process.env.JOURNAL_STREAM = '1:1'
writeToStandardError('drover: to a pipe\\n')`

test('writeToStandardError gives each line its priority, but only in the journal', () => {
  const { stderr } = spawnSync(process.execPath, ['--no-warnings', '-e', SCRIPT], { encoding: 'utf8' })
  assert.equal(stderr.match(/^.../gm)?.join(''), '<7><6><4><3><7><6><4><3><4><3><3>dro')
})
