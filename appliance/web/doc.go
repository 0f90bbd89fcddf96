// Package web is the dashboard: pages that show a cluster, and forms that change it. Every node serves it
// under /ui/ on the API's port.
//
//	browser -- GET a page ----------> view --> cached lists --> Source
//	        <- a tick, by SSE ------- stream --'
//	        -- POST a form ---------> action --> the API's handler, with the user's token
//
// Pages are rendered on the node with html/template, and work without scripts. With scripts, the browser also
// receives a stream of server-sent events (SSE), called ticks. A tick is sent every second, and immediately
// when a node's state changes. On each tick the charts (uPlot) get new points, and htmx fetches the page
// again. htmx updates only the elements that have changed, which preserves focus and selection.
//
// The package sees the cluster only through the types of package api, and leaves authorization and validation
// to the API. All assets are embedded; static/lib holds third-party libraries with their licences and
// checksums.
package web
