package sqs

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/warifu/warifu/sdk/go/brokers/internal/coalesce"
)

// requestsMax bounds a session's open deletions, and its open changes of visibility. Further ones go in batches of
// ten. Otherwise each message of a large window would open a connection, and count towards a FIFO queue's limit on requests.
const requestsMax = 16

// errAlone means that an entry needs a request of its own, which the AWS SDK retries and which has a typed error.
var errAlone = errors.New("the batch has not applied the entry")

// receipts deletes and hides the messages of one queue.
type receipts struct {
	client    *awssqs.Client
	url       string
	deletions coalesce.Queue[*string]
	changes   coalesce.Queue[change]
}

type change struct {
	handle  *string
	seconds int32
}

func newReceipts(client *awssqs.Client, url string) *receipts {
	r := &receipts{client: client, url: url}
	r.deletions = coalesce.Queue[*string]{ItemsMax: batchMax, RequestsMax: requestsMax, Send: r.deleteBatch}
	r.changes = coalesce.Queue[change]{ItemsMax: batchMax, RequestsMax: requestsMax, Send: r.changeBatch}
	return r
}

func (r *receipts) remove(ctx context.Context, handle *string) error {
	err := r.deletions.Do(ctx, handle)
	if errors.Is(err, errAlone) {
		err = r.deleteOne(ctx, handle)
	}
	return explain("DeleteMessage", r.url, err)
}

func (r *receipts) deleteOne(ctx context.Context, handle *string) error {
	_, err := r.client.DeleteMessage(ctx, &awssqs.DeleteMessageInput{QueueUrl: &r.url, ReceiptHandle: handle})
	return err
}

func (r *receipts) deleteBatch(ctx context.Context, handles []*string) []error {
	if len(handles) == 1 {
		return []error{r.deleteOne(ctx, handles[0])}
	}
	in := &awssqs.DeleteMessageBatchInput{QueueUrl: &r.url}
	for i, handle := range handles {
		in.Entries = append(in.Entries, types.DeleteMessageBatchRequestEntry{Id: new(strconv.Itoa(i)), ReceiptHandle: handle})
	}
	out, err := r.client.DeleteMessageBatch(ctx, in)
	if err != nil {
		return slices.Repeat([]error{err}, len(handles))
	}
	return entryErrors(len(handles), out.Failed)
}

func (r *receipts) hide(ctx context.Context, handle *string, d time.Duration) error {
	c := change{handle, seconds(d)}
	err := r.changes.Do(ctx, c)
	if errors.Is(err, errAlone) {
		err = r.changeOne(ctx, c)
	}
	return explain("ChangeMessageVisibility", r.url, err)
}

func (r *receipts) changeOne(ctx context.Context, c change) error {
	_, err := r.client.ChangeMessageVisibility(ctx, &awssqs.ChangeMessageVisibilityInput{QueueUrl: &r.url, ReceiptHandle: c.handle, VisibilityTimeout: c.seconds})
	return err
}

func (r *receipts) changeBatch(ctx context.Context, changes []change) []error {
	if len(changes) == 1 {
		return []error{r.changeOne(ctx, changes[0])}
	}
	in := &awssqs.ChangeMessageVisibilityBatchInput{QueueUrl: &r.url}
	for i, c := range changes {
		in.Entries = append(in.Entries, types.ChangeMessageVisibilityBatchRequestEntry{Id: new(strconv.Itoa(i)), ReceiptHandle: c.handle, VisibilityTimeout: c.seconds})
	}
	out, err := r.client.ChangeMessageVisibilityBatch(ctx, in)
	if err != nil {
		return slices.Repeat([]error{err}, len(changes))
	}
	return entryErrors(len(changes), out.Failed)
}

func entryErrors(n int, failed []types.BatchResultErrorEntry) []error {
	errs := make([]error, n)
	for i := range errs {
		if slices.ContainsFunc(failed, func(e types.BatchResultErrorEntry) bool { return aws.ToString(e.Id) == strconv.Itoa(i) }) {
			errs[i] = errAlone
		}
	}
	return errs
}
