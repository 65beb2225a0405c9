/** A plain-text response, for handlers in tests. */
import type { HttpResponse } from '#base/io/net/http.ts'

export function plain<Body extends HttpResponse['body']>(body: Body, status = 200): HttpResponse<Body> {
  return { status, headers: { 'content-type': 'text/plain' }, body }
}
