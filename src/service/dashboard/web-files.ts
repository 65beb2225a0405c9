/**
 * Loads the dashboard's static files from the package. They are read once at startup, so the HTML and its
 * script always come from the same release.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { extname } from 'node:path'
import { ownRelease } from '#service/runtime/release.ts'
import { utf8 } from '#base/lib/bytes.ts'
import type { PageFile } from '#cluster/status/page/handler.ts'

const WEB_DIRECTORY = new URL('../../../web/', import.meta.url)
const GUIDE = new URL('../../../docs/operations/monitoring.md', import.meta.url)

const CONTENT_TYPES: Readonly<Record<string, string>> = {
  '.css': 'text/css; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.svg': 'image/svg+xml',
}

/**
 * Reads the static files and the dashboard's guide, and returns them keyed by URL path.
 *
 * @param gatewayUrl the gateway to whose metrics the page links
 */
export function readWebFiles(gatewayUrl: string): ReadonlyMap<string, PageFile> {
  const files = new Map<string, PageFile>()
  for (const name of readdirSync(WEB_DIRECTORY)) {
    const type = CONTENT_TYPES[extname(name)]
    if (type !== undefined) files.set(`/${name}`, { type, body: readFileSync(new URL(name, WEB_DIRECTORY)) })
  }

  // Put only the origin of the gateway's URL into the page, because the rest may contain credentials.
  const page = readFileSync(new URL('index.html', WEB_DIRECTORY), 'utf8')
    .replace('{{release}}', ownRelease())
    .replace('{{gateway}}', () => new URL(gatewayUrl).origin.replaceAll('"', '%22'))

  files.set('/', { type: 'text/html; charset=utf-8', body: utf8(page) })
  files.set('/guide', { type: 'text/plain; charset=utf-8', body: readFileSync(GUIDE) })
  return files
}
