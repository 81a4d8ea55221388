/**
 * The list of a node's services, with one line per service and one per container:
 *
 *     web/shop @172.31.200.7,1798500000
 *     web/shop,172.16.8.2 #shop-web-1 +172.16.8.2
 *
 * The first line gives the service's address, and when it was claimed. The second gives a container's name and address.
 */

export const servicesListName = 'services'

/** Extracts the service id from a key. For example, `web/shop,172.16.8.2` gives `web/shop`. */
export const parseServiceIdFromKey = (key: string): string => key.split(',', 1)[0] ?? ''
