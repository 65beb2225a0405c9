/**
 * A real browser for tests and screenshots: headless Chromium, driven over the Chrome DevTools Protocol. It
 * is looked up on the PATH, or set with the CHROMIUM environment variable.
 */
import { spawn } from 'node:child_process'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { WebSocket } from 'ws'
import { waitFor } from './wait.ts'

const START_MS = 60_000
/**
 * These flags keep Chromium from connecting to anything but the page. As root it only starts with
 * --no-sandbox.
 */
const FLAGS = [
  ...['--headless', '--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking'],
  ...['--disable-component-update', '--disable-sync', '--remote-debugging-port=0', '--hide-scrollbars'],
  ...(process.getuid?.() === 0 ? ['--no-sandbox'] : []),
]

export interface View {
  readonly width: number
  readonly scheme: 'light' | 'dark'
  /** Use `reduce` for screenshots, which would otherwise catch a block in mid-animation. */
  readonly motion?: 'reduce'
}

export interface Page {
  /** Script errors, and resources that the page could not load. */
  readonly errors: readonly string[]
  /** Evaluates an expression in the page and returns its JSON value. A promise is awaited. */
  evaluate(expression: string): Promise<unknown>
  /** Captures the whole page as PNG. */
  screenshot(): Promise<Uint8Array>
  close(): Promise<void>
}

export interface Browser {
  open(url: string, view: View): Promise<Page>
  close(): Promise<void>
}

export function chromiumPath(): string | undefined {
  const named = process.env['CHROMIUM']
  if (named !== undefined) return named
  const folders = (process.env['PATH'] ?? '').split(delimiter)
  const paths = folders.flatMap((folder) => ['chromium', 'google-chrome'].map((name) => join(folder, name)))
  return paths.find((path) => existsSync(path))
}

/**
 * Starts Chromium.
 *
 * @throws if it is not installed or does not start
 */
export async function startBrowser(): Promise<Browser> {
  const path = chromiumPath()
  if (path === undefined) throw new Error('Chromium was not found on the PATH')
  const profile = mkdtempSync(join(tmpdir(), 'drover-browser-'))
  const child = spawn(path, [...FLAGS, `--user-data-dir=${profile}`, 'about:blank'], { stdio: 'ignore' })
  const ended = new Promise((resolve) => child.once('exit', resolve))
  const close = async (): Promise<void> => {
    child.kill()
    await ended
    rmSync(profile, { recursive: true, force: true, maxRetries: 5 })
  }
  try {
    const [port, target] = await waitFor('Chromium to listen', START_MS, () => {
      const lines = readFileSync(join(profile, 'DevToolsActivePort'), 'utf8').split('\n')
      return lines.length > 1 ? lines : undefined
    })
    const cdp = await connect(`ws://127.0.0.1:${port}${target}`)
    return { open: (url, view) => openPage(cdp, url, view), close }
  } catch (error) {
    await close()
    throw error
  }
}

type Params = Readonly<Record<string, unknown>>

interface CdpConnection {
  request(method: string, params?: Params, sessionId?: string): Promise<Params>
  onEvent(sessionId: string, handler: (method: string, params: Params) => void): void
}

interface Message {
  readonly id?: number
  readonly sessionId?: string
  readonly method?: string
  readonly params?: Params
  readonly result?: Params
  readonly error?: { readonly message: string }
}

async function connect(url: string): Promise<CdpConnection> {
  const socket = new WebSocket(url, { perMessageDeflate: false })
  const waiting = new Map<number, (message: Message) => void>()
  const handlers = new Map<string, (method: string, params: Params) => void>()
  let lastId = 0
  socket.on('message', (data) => {
    const message = JSON.parse(String(data)) as Message
    if (message.id !== undefined) waiting.get(message.id)?.(message)
    else handlers.get(message.sessionId ?? '')?.(message.method ?? '', message.params ?? {})
  })
  await new Promise((resolve, reject) => socket.once('open', resolve).once('error', reject))
  return {
    onEvent: (sessionId, handler) => void handlers.set(sessionId, handler),
    async request(method, params = {}, sessionId) {
      const id = ++lastId
      const { promise, resolve } = Promise.withResolvers<Message>()
      waiting.set(id, resolve)
      socket.send(JSON.stringify({ id, method, params, sessionId }))
      const { result, error } = await promise
      waiting.delete(id)
      if (error !== undefined) throw new Error(`${method}: ${error.message}`)
      return result ?? {}
    },
  }
}

async function openPage(cdp: CdpConnection, url: string, { width, scheme, motion }: View): Promise<Page> {
  const { targetId } = await cdp.request('Target.createTarget', { url: 'about:blank' })
  const { sessionId } = await cdp.request('Target.attachToTarget', { targetId, flatten: true })
  const request = (method: string, params?: Params): Promise<Params> =>
    cdp.request(method, params, sessionId as string)
  const errors: string[] = []
  cdp.onEvent(sessionId as string, (method, params) => {
    if (method === 'Runtime.exceptionThrown' || method === 'Log.entryAdded')
      errors.push(JSON.stringify(params))
  })
  await Promise.all(['Runtime.enable', 'Log.enable', 'Page.enable'].map((method) => request(method)))
  await request('Emulation.setDeviceMetricsOverride', {
    width,
    height: 800,
    deviceScaleFactor: 1,
    mobile: false,
  })
  await request('Emulation.setEmulatedMedia', {
    features: [
      { name: 'prefers-color-scheme', value: scheme },
      { name: 'prefers-reduced-motion', value: motion ?? 'no-preference' },
    ],
  })
  await request('Page.navigate', { url })
  return {
    errors,
    async evaluate(expression) {
      const params = { expression, awaitPromise: true, returnByValue: true }
      const { result, exceptionDetails } = await request('Runtime.evaluate', params)
      if (exceptionDetails !== undefined) throw new Error(JSON.stringify(exceptionDetails))
      return (result as { readonly value?: unknown }).value
    },
    async screenshot() {
      const { data } = await request('Page.captureScreenshot', { format: 'png', captureBeyondViewport: true })
      return Buffer.from(data as string, 'base64')
    },
    close: async () => void (await cdp.request('Target.closeTarget', { targetId })),
  }
}
