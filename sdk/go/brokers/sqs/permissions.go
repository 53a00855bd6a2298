package sqs

import (
	"context"
	"errors"
	"fmt"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/aws/smithy-go"
)

var errDenied = errors.New("access denied")

func errorCode(err error) string {
	if api, ok := errors.AsType[smithy.APIError](err); ok {
		return api.ErrorCode()
	}
	return ""
}

// explain adds errDenied and the missing permission to an access error.
func explain(action, url string, err error) error {
	switch errorCode(err) {
	case "AccessDenied", "AccessDeniedException", "NotAuthorized":
		return fmt.Errorf("%w: allow sqs:%s on %s: %w", errDenied, action, url, err)
	case "KmsAccessDenied", "KMS.AccessDeniedException":
		return fmt.Errorf("%w: allow kms:Decrypt and kms:GenerateDataKey on the key of %s: %w", errDenied, url, err)
	case "InvalidClientTokenId", "UnrecognizedClientException", "SignatureDoesNotMatch", "InvalidSignatureException",
		"InvalidSecurity", "MissingAuthenticationToken", "ExpiredToken", "ExpiredTokenException":
		return fmt.Errorf("%w: check the AWS credentials and region for %s: %w", errDenied, url, err)
	}
	return err
}

// SQS has no dry run, so these probes test permissions with harmless invalid requests.

func (b *broker) probeReceipts(ctx context.Context, url string) error {
	r, handle := newReceipts(b.client, url), new("warifu-permission-check")
	return errors.Join(onlyDenial(r.remove(ctx, handle)), onlyDenial(r.hide(ctx, handle, 0)))
}

func (b *broker) probeSend(ctx context.Context, url string) error {
	_, err := b.client.SendMessageBatch(ctx, &awssqs.SendMessageBatchInput{QueueUrl: &url, Entries: []types.SendMessageBatchRequestEntry{}})
	return onlyDenial(explain("SendMessage", url, err))
}

func onlyDenial(err error) error {
	if errors.Is(err, errDenied) {
		return err
	}
	return nil
}
