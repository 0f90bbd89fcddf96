// Package web is the dashboard: pages that show a cluster, and forms that change it. Every node serves it
// under /ui/ on the API's port.
//
//	browser -- GET a page ----------> view --> cached lists --> Source
//	        <- a tick, by SSE ------- stream --'
//	        -- POST a form ---------> action --> the API's handler, with the user's token
//
// Pages are rendered on the node with html/template, and work without scripts. With scripts, a stream of
// server-sent events delivers a tick every second, and immediately when a node's state changes. On a tick the
// charts (uPlot) get new points, and htmx fetches the page again and morphs it into the displayed one, which
// preserves focus and selection.
//
// The package sees the cluster only through the types of package api, and leaves authorization and validation
// to the API. All assets are embedded; static/lib holds third-party libraries with their licences and
// checksums.
package web
