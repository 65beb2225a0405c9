/**
 * `node tools/playground.ts`: an interactive view of the gossip network and its broadcast trees in a browser
 * (docs/internals/gossip.md).
 */
import { messageOf } from '#base/lib/fault.ts'
import { readFlags, exitWithError, integerFlag } from './lib/flags.ts'
import { servePlayground } from './gossip/playground-server.ts'

const flags = readFlags('playground', { port: { type: 'string' } })
const { url } = await servePlayground(integerFlag(flags, 'port', 8710, 0)).catch((error: unknown) =>
  exitWithError('playground', `${messageOf(error)}. Choose another port with --port`),
)
console.log(`open ${url}; press Ctrl-C to stop`)
