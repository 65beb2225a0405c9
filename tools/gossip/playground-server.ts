/**
 * Serves web/playground on the loopback interface, along with the production state machines from src/ with
 * their types stripped.
 */
import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { stripTypeScriptTypes } from 'node:module'
import type { AddressInfo } from 'node:net'
import { extname, join } from 'node:path'

const ROOT = join(import.meta.dirname, '..', '..')
const SOURCE = /^\/(sim|src)(\/[\w-]+)+\.ts$/
const PAGE = /^\/[\w-]+\.(html|css|js)$/
const TYPES: Readonly<Record<string, string>> = { '.html': 'text/html', '.css': 'text/css' }

/** Returns the file for a URL's path, or undefined if the playground does not serve such a path. */
function fileOf(path: string): string | undefined {
  if (SOURCE.test(path)) return join(ROOT, path)
  if (PAGE.test(path)) return join(ROOT, 'web', 'playground', path)
  return undefined
}

/**
 * Starts the playground's HTTP server.
 *
 * @throws if the port is in use
 */
export async function servePlayground(port: number): Promise<{ readonly url: string; close(): void }> {
  const server = createServer((request, response) => {
    const path = (request.url ?? '/').replace(/^\/(\?.*)?$/, '/index.html')
    const file = fileOf(path)
    if (file === undefined || !existsSync(file)) return void response.writeHead(404).end()

    const text = readFileSync(file, 'utf8')
    response.writeHead(200, { 'content-type': `${TYPES[extname(path)] ?? 'text/javascript'}; charset=utf-8` })
    response.end(SOURCE.test(path) ? stripTypeScriptTypes(text) : text)
  })
  await once(server.listen(port, '127.0.0.1'), 'listening')
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    close: () => server.close().closeAllConnections(),
  }
}
