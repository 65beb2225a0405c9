/**
 * Loads the dashboard's static files from the package. They are read once at startup, so the HTML and its
 * script always come from the same release.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { extname } from 'node:path'
import type { PageFile } from '#dashboard/page/handler.ts'

const WEB_DIRECTORY = new URL('../../../web/', import.meta.url)

const CONTENT_TYPES: Readonly<Record<string, string>> = {
  '.html': 'text/html; charset=utf-8',
  '.css': 'text/css; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.svg': 'image/svg+xml',
}

/** Reads the static files and returns them keyed by URL path. */
export function readWebFiles(): ReadonlyMap<string, PageFile> {
  const files = readdirSync(WEB_DIRECTORY).flatMap((name): (readonly [string, PageFile])[] => {
    const type = CONTENT_TYPES[extname(name)]
    const path = name === 'index.html' ? '/' : `/${name}`
    return type === undefined ? [] : [[path, { type, body: readFileSync(new URL(name, WEB_DIRECTORY)) }]]
  })
  return new Map(files)
}
