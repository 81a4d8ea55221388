/** Tells the mounts that hold a service's data from the others. */

import type { Volume } from './plan/project.ts'

/** Each host is meant to have its own copy of these. */
export const isHostPath = (path: string): boolean =>
  /^\/(dev|proc|sys|lib|etc\/(localtime|timezone))(\/|$)|\.sock$/.test(path)

export const isDataMount = ({ type, source = '', target, read_only }: Volume): boolean =>
  !read_only &&
  (type === 'volume' ||
    (type === 'bind' && !isHostPath(source) && !/^\/etc\/(hosts|resolv\.conf)$/.test(target)))
