/**
 * Simulated `Logger` of one process incarnation. It writes warnings and errors to the trace, and also info
 * lines if the trace is verbose.
 */
import type { Fields, Logger } from '#io/logger.ts'
import type { World } from './world.ts'

/**
 * Messages that production code logs only after a bug or store corruption. Logging one is a violation, so
 * they must match the production text exactly.
 */
const BUG_MESSAGES: readonly string[] = ['a request failed', 'a call failed']

export function createSimLogger(name: string, world: World, isAlive: () => boolean): Logger {
  const write = (level: string, message: string, fields: Fields): void => {
    if (!isAlive()) return
    world.trace.line(name, `${level} ${message}${text(fields)}`)
    if (BUG_MESSAGES.includes(message)) world.violate('bug', `${name} logged: ${message}${text(fields)}`)
  }
  const logger = (own: Fields): Logger => ({
    error: (message, fields) => write('error', message, { ...own, ...fields }),
    warn: (message, fields) => write('warn', message, { ...own, ...fields }),
    info: (message, fields) => {
      if (world.isVerbose) write('info', message, { ...own, ...fields })
    },
    debug: () => {},
    with: (fields) => logger({ ...own, ...fields }),
  })
  return logger({})
}

function text(fields: Fields): string {
  const entries = Object.entries(fields).filter(([, value]) => value !== undefined)
  return entries.length === 0 ? '' : ` {${entries.map(([k, v]) => `${k}: ${String(v)}`).join(', ')}}`
}
